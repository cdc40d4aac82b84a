#!/usr/bin/env python3
"""Measures the CPU that encryption and the audit add to a request (bench/README.md)."""

from __future__ import annotations

import argparse
import secrets
import sys
import tempfile
from contextlib import ExitStack

from nodes import Node

RATIO_MAX = 1.1
CACHE_KEYS = 5_000
SETTINGS = ("storage.cache=32MiB", "repair.seal_every=off", "node.threads=1")


def microseconds(nodes: list[Node], work: str, turns: int, seconds: int) -> list[float]:
    """CPU a request of each node over all its turns. A sum, since flushes and compactions fall into some turns only."""
    cpu, requests = [0.0] * len(nodes), [0] * len(nodes)
    for turn in range(turns + 1):
        for at in ((turn + step) % len(nodes) for step in range(len(nodes))):
            server = nodes[at].cql()
            before = server.cpu()
            result = nodes[at].load(f"{work} --span {seconds}s --seed {turn + 1}")
            if result["errors"]:
                raise ValueError(f"{nodes[at].name} has refused {result['errors']} requests")
            # The first turn warms the caches.
            if turn:
                cpu[at] += server.cpu() - before
                requests[at] += result["operations"]
    return [spent / count * 1e6 for spent, count in zip(cpu, requests, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--network", default="127.95.0", help="the first three bytes of the nodes' loopback addresses")
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--turns", type=int, default=12)
    parser.add_argument("--seconds", type=int, default=1, help="of one turn")
    options = parser.parse_args()
    if not options.network.startswith("127."):
        parser.error("the addresses must be on loopback")
    with ExitStack() as stack:
        key = stack.enter_context(tempfile.NamedTemporaryFile("w"))
        print(secrets.token_hex(32), file=key, flush=True)
        sides = {"plain": (), "encrypted": (f"encryption.key=file:{key.name}",), "audited": ()}
        nodes = [
            stack.enter_context(Node(options.binary, name, f"{options.network}.{number}", *SETTINGS, *own))
            for number, (name, own) in enumerate(sides.items(), 1)
        ]
        for node in nodes:
            node.start()
            node.load("create")
            node.load(f"load --keys {options.keys} --span 10m")
            node.task("compact")
        nodes[-1].cql().query("ALTER TABLE kula_load.blobs WITH audit = 'all'")
        print("| request | plain | encrypted | audited |\n|---|---|---|---|")
        worst = 0.0
        for name, work in (
            ("cached get", f"get --keys {CACHE_KEYS}"),
            ("get from disk", f"get --keys {options.keys}"),
            ("put", f"put --keys {options.keys} --settle 20s"),
        ):
            plain, *others = microseconds(nodes, work, options.turns, options.seconds)
            ratios = " | ".join(f"{it / plain:.2f} ×" for it in others)
            print(f"| {name} | {plain:.1f} µs | {ratios} |", flush=True)
            worst = max(worst, max(others) / plain)
    sys.exit(0 if worst <= RATIO_MAX else f"a ratio is above {RATIO_MAX}")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures the CPU that encryption and the audit add to a request (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import secrets
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack

from nodes import Node

RATIO_MAX = 1.1
# The largest difference between the two plain nodes with which a run counts.
CONTROL_ERROR_MAX = 0.03
# Shared cores change their speed within a second, so all nodes must have their turns within a fraction of one.
TURN_SECONDS = 0.05
CACHE_KEYS = 5_000
SETTINGS = ("storage.cache=32MiB", "repair.seal_every=off", "node.threads=1")


def requests_in_turns(nodes: list[Node], work: str) -> list[int]:
    """Runs a load generator for each node, with all but one paused at any time. Returns the requests of each."""
    with ExitStack() as stack:
        loads: list[subprocess.Popen[bytes]] = []
        for node in nodes:
            load = stack.enter_context(subprocess.Popen([node.binary, *node.load_words(work)], stdout=subprocess.PIPE))
            stack.callback(load.kill)
            load.send_signal(signal.SIGSTOP)
            loads.append(load)
        while running := [load for load in loads if load.poll() is None]:
            for load in running:
                load.send_signal(signal.SIGCONT)
                time.sleep(TURN_SECONDS)
                load.send_signal(signal.SIGSTOP)
        requests = []
        for node, load in zip(nodes, loads, strict=True):
            result = json.loads(load.communicate()[0] or "{}")
            if load.returncode or result["errors"]:
                raise ChildProcessError(f"the load of {node.name} has failed: {result}")
            requests.append(result["operations"])
        return requests


def microseconds(nodes: list[Node], work: str) -> list[float]:
    """CPU a request of each node in one round, with the flushes and compactions that follow it."""
    servers = [node.cql() for node in nodes]
    before = [server.cpu() for server in servers]
    requests = requests_in_turns(nodes, work)
    for server in servers:
        server.settle()
    return [(server.cpu() - cpu) / count * 1e6 for server, cpu, count in zip(servers, before, requests, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--network", default="127.95.0", help="the first three bytes of the nodes' loopback addresses")
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=16, help="of one round of gets")
    options = parser.parse_args()
    if not options.network.startswith("127."):
        parser.error("the addresses must be on loopback")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    with ExitStack() as stack:
        key = stack.enter_context(tempfile.NamedTemporaryFile("w"))
        print(secrets.token_hex(32), file=key, flush=True)
        sides = {"plain": (), "encrypted": (f"encryption.key=file:{key.name}",), "control": (), "audited": ()}
        nodes = [
            stack.enter_context(Node(options.binary, name, f"{options.network}.{number}", *SETTINGS, *own))
            for number, (name, own) in enumerate(sides.items(), 1)
        ]
        for node in nodes:
            node.start()
            node.load("create")
        nodes[-1].cql().query("ALTER TABLE kula_load.blobs WITH audit = 'all'")
        print("| request | plain | encrypted | control | audited |\n|---|---|---|---|---|")
        worst = error = 0.0
        # Every node gets the same puts, and so has the same flushes and compactions.
        for name, work in (
            ("put", f"load --keys {options.keys} --span 20m"),
            ("cached get", f"get --keys {CACHE_KEYS} --span {options.seconds}s"),
            ("get from disk", f"get --keys {options.keys} --span {options.seconds}s"),
        ):
            if name != "put":
                # This round warms the caches.
                microseconds(nodes, f"{work} --seed {options.rounds + 1}")
            rounds = [microseconds(nodes, f"{work} --seed {seed + 1}") for seed in range(options.rounds)]
            plain, *others = (statistics.mean(side) for side in zip(*rounds, strict=True))
            encrypted, control, audited = (it / plain for it in others)
            print(f"| {name} | {plain:.1f} µs | {encrypted:.3f} × | {control:.3f} × | {audited:.3f} × |", flush=True)
            worst, error = max(worst, encrypted, audited), max(error, abs(control - 1))
            if name == "put":
                for node in nodes:
                    node.task("compact")
    if error > CONTROL_ERROR_MAX:
        sys.exit(f"two plain nodes differ by {error:.1%}, so the run proves nothing; repeat it on a quieter machine")
    sys.exit(0 if worst <= RATIO_MAX else f"a ratio is above {RATIO_MAX}")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures the change feed on three nodes: its cost, delay, repeats and rate (bench/README.md)."""

from __future__ import annotations

import argparse
import http.client
import json
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from nodes import PORTS, Node, wait_for
from scale import cluster, run_part

TABLE = "bench.lww"
KEYS = "--keys 200000"


def load(nodes: list[Node], words: str, protocol: str = "binary") -> Any:
    addresses = ",".join(f"{node.host}:{PORTS[protocol]}" for node in nodes)
    pids = ",".join(str(node.pid) for node in nodes)
    run = ["bench", "load", protocol, *words.split(), "--nodes", addresses, "--pids", pids]
    return json.loads(nodes[0].command(*run) or "{}")


def started(stack: ExitStack, options: argparse.Namespace) -> list[Node]:
    nodes = cluster(stack, options, 3, "node.threads=1", "node.memory=2GiB")
    load(nodes, "create")
    set_cdc(nodes, "true")
    return nodes


def set_cdc(nodes: list[Node], value: str) -> None:
    nodes[0].command("table", "alter", TABLE, "--option", f"cdc={value}")


def lines(node: Node, query: str) -> Iterator[bytes]:
    connection = http.client.HTTPConnection(node.host, PORTS["http"], timeout=60)
    connection.request("GET", f"/changes/{TABLE.replace('.', '/')}?{query}")
    rest, answer = b"", connection.getresponse()
    while part := answer.read1(1 << 20):
        *whole, rest = (rest + part).split(b"\n")
        yield from whole
    if answer.status != 200:
        raise ChildProcessError(rest.decode())


def cursor_of_now(node: Node) -> str:
    return str([json.loads(line) for line in lines(node, "once=true")][-2]["cursor"])


def cost(options: argparse.Namespace) -> None:
    """The nodes' CPU for a put with cdc and without, in alternating turns."""
    with ExitStack() as stack:
        nodes, turns = started(stack, options), dict[str, list[float]](true=[], false=[])
        load(nodes, f"load {KEYS} --span 600s --pipeline 4")
        for value in ["false", "true", "true", "false"] * options.rounds:
            set_cdc(nodes, value)
            before = sum(node.cql().cpu() for node in nodes)
            done = load(nodes, f"put {KEYS} --span {options.seconds}s --pipeline 4")["operations"]
            nodes[0].task("flush")
            for node in nodes:
                node.cql().settle()
            turns[value].append((sum(node.cql().cpu() for node in nodes) - before) / done * 1e6)
        for value, figures in turns.items():
            print(f"cdc={value}: {statistics.median(figures):.1f} µs a put, of", *(f"{it:.1f}" for it in figures))


def delay(options: argparse.Namespace) -> None:
    """The time from a put's acknowledgement to its event beside a load, and the share of repeated events."""
    with ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        nodes = started(stack, options)
        measure_delay(nodes, pool, options, "three nodes")
        nodes[2].stop()
        wait_for("n3 is still up", lambda: '"answered":false' in nodes[0].get("/changes"))
        measure_delay(nodes[:2], pool, options, "a node down")


def measure_delay(nodes: list[Node], pool: ThreadPoolExecutor, options: argparse.Namespace, title: str) -> None:
    seen: dict[str, float] = {}
    versions: list[bytes] = []
    is_over = threading.Event()

    def consume(cursor: str) -> None:
        for line in lines(nodes[0], f"cursor={cursor}"):
            if line.startswith(b'{"op":"upsert","key":{"key":"0x2d'):
                seen.setdefault(bytes.fromhex(json.loads(line)["key"]["key"][2:]).decode(), time.monotonic())
            elif line.startswith(b'{"op":"upsert"'):
                versions.append(line[:64] + line[-48:])
            elif is_over.is_set():
                return

    consumer = pool.submit(consume, cursor_of_now(nodes[0]))
    before = sum(node.cql().cpu() for node in nodes)
    loading = pool.submit(load, nodes, f"put {KEYS} --span {options.seconds}s --rate {options.rate}")
    acknowledged: dict[str, float] = {}
    probes = http.client.HTTPConnection(nodes[1].host, PORTS["http"], timeout=60)
    while not loading.done():
        key = f"-{title.replace(' ', '-')}-{len(acknowledged)}"
        probes.request("PUT", f"/kv/{TABLE.replace('.', '/')}/{key}", b"probe")
        probes.getresponse().read()
        acknowledged[key] = time.monotonic()
        time.sleep(0.01)
    cores = (sum(node.cql().cpu() for node in nodes) - before) / options.seconds
    wait_for("events are missing", lambda: acknowledged.keys() <= seen.keys() or consumer.done(), seconds=60)
    is_over.set()
    consumer.result()
    delays = statistics.quantiles([(seen[key] - at) * 1e3 for key, at in acknowledged.items()], n=100)
    repeated = 100 * (1 - len(set(versions)) / len(versions))
    print(f"{title}: p50 {delays[49]:.0f} ms, p99 {delays[98]:.0f} ms of {len(acknowledged)} probes;", end=" ")
    print(f"{repeated:.2f} % of {len(versions)} events repeated; the nodes took {cores:.2f} cores")


def catch_up(options: argparse.Namespace) -> None:
    """The rate of a consumer that is behind, and of a snapshot, beside that of gets over HTTP."""
    with ExitStack() as stack:
        nodes = started(stack, options)
        cursor = cursor_of_now(nodes[0])
        load(nodes, f"load {KEYS} --span 600s --pipeline 4")
        nodes[0].task("flush")
        for _ in range(options.rounds):
            gets = load(nodes, f"get {KEYS} --span {options.seconds}s", "http")["operations"] / options.seconds
            for title, query in [("log", f"cursor={cursor}"), ("snapshot", "snapshot=true")]:
                began, memory = time.monotonic(), nodes[0].mebibytes()
                rows = sum(line.startswith(b'{"op":"upsert"') for line in lines(nodes[0], f"{query}&once=true"))
                rate, grown = rows / (time.monotonic() - began), nodes[0].mebibytes() - memory
                print(f"{title}: {rows} events, {rate:.0f}/s, {rate / gets:.2f} of {gets:.0f} gets/s; {grown:+.0f} MiB")


def main() -> None:
    parts = {part.__name__: part for part in [cost, delay, catch_up]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.96.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--seconds", type=int, default=10, help="length of a turn")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--rate", type=int, default=2000, help="puts a second in the part delay")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

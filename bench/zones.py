#!/usr/bin/env python3
"""Counts the bytes between racks and data centres, and times reads beside a replica that stops (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import signal
import subprocess
import time
import uuid
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack

from indexes import EXECUTE, QUORUM, Server, listed, number
from nodes import Node, wait_for

ALL = b"\0\5"
KEYS, READ_BYTES = 50, 16_000
RACKS = ["node.rack=a", "node.rack=b", "node.rack=c"]
NON_REPLICA = "node.rack=c node.weight=0"
PACKET_HEADER_BYTES = 52


def cluster(stack: ExitStack, options: argparse.Namespace, places: list[str], copies: str) -> list[Node]:
    shared = [f"join.seeds={options.net}.1:7000", f"join.expect={len(places)}", *options.set]
    nodes = [
        stack.enter_context(Node(options.binary, f"n{at}", f"{options.net}.{at}", *shared, *place.split()))
        for at, place in enumerate(places, 1)
    ]
    for node in nodes:
        node.spawn()
    wait_for("the cluster", lambda: all(node.is_ready() for node in nodes), seconds=60, every=0.3)
    replication = f"{{'class': 'NetworkTopologyStrategy', {copies}}}"
    nodes[-1].cql().query(f"CREATE KEYSPACE kula_load WITH replication = {replication}")
    return nodes


def traffic(nodes: list[Node], zones: str) -> tuple[int, int]:
    """Bytes and packets between zones, in both directions. Only its process tells where a link comes from."""
    size = packets = 0
    for target, zone in zip(nodes, zones, strict=True):
        callers = [f"pid={node.pid}," for node, other in zip(nodes, zones, strict=True) if other != zone]
        for line in subprocess.check_output(["ss", "-tinpHO", f"dst {target.host}:7000"], text=True).splitlines():
            if any(caller in line for caller in callers):
                size += sum(map(int, re.findall(r"\bbytes_(?:acked|received):(\d+)", line)))
                packets += sum(map(int, re.findall(r"\bsegs_(?:out|in):(\d+)", line)))
    return size, packets


def report(title: str, nodes: list[Node], zones: str, server: Server, bodies: list[bytes]) -> None:
    half = len(bodies) // 2
    for under_way, part in (1, bodies[:half]), (32, bodies[half:]):
        before = traffic(nodes, zones)
        answered = sum(map(len, server.answers(EXECUTE, part, under_way))) / len(part)
        size, packets = ((late - early) / len(part) for early, late in zip(before, traffic(nodes, zones), strict=True))
        crossed = f"{size:,.0f} bytes cross, {size + packets * PACKET_HEADER_BYTES:,.0f} with TCP/IP headers"
        print(f"{title}, {under_way} under way: {crossed}; the client gets {answered:,.0f}", flush=True)


def racks(stack: ExitStack, options: argparse.Namespace) -> None:
    nodes = cluster(stack, options, [*RACKS, NON_REPLICA], "'dc1': 3")
    server, rolls = nodes[-1].cql(), random.Random(1)
    for table, primary_key, rows in ("one_row", "k", 1), ("sixteen_rows", "k, c", 16):
        server.query(f"CREATE TABLE kula_load.{table} (k int, c int, v blob, PRIMARY KEY ({primary_key}))")
        insert = server.prepare(f"INSERT INTO kula_load.{table} (k, c, v) VALUES (?, ?, ?)") + ALL + b"\1"
        values = ([number(n // rows), number(n), rolls.randbytes(READ_BYTES // rows)] for n in range(KEYS * rows))
        list(server.answers(EXECUTE, [insert + listed(row) for row in values]))
        select = server.prepare(f"SELECT v FROM kula_load.{table} WHERE k = ?") + QUORUM + b"\1"
        reads = [select + listed([number(n % KEYS)]) for n in range(2 * options.requests)]
        report(f"a read of {table}", nodes, "abcc", server, reads)


def order(rolls: random.Random, words: list[str], items: int) -> bytes:
    lines = [
        {"sku": rolls.randrange(10**6), "title": " ".join(rolls.choices(words, k=3)), "cents": rolls.randrange(10**4)}
        for _ in range(items)
    ]
    head = {"id": str(uuid.UUID(int=rolls.getrandbits(128))), "name": rolls.choice(words), "at": rolls.randrange(10**9)}
    return json.dumps({**head, "items": lines}, separators=(",", ":")).encode()


def centres(stack: ExitStack, options: argparse.Namespace) -> None:
    nodes = cluster(stack, options, ["node.dc=east", "node.dc=west"], "'east': 1, 'west': 1")
    server, rolls = nodes[-1].cql(), random.Random(1)
    words = ["".join(rolls.choices("etaoinshrdlucmfw", k=rolls.randint(3, 9))) for _ in range(2000)]
    server.query("CREATE TABLE kula_load.orders (k uuid PRIMARY KEY, v text)")
    insert = server.prepare("INSERT INTO kula_load.orders (k, v) VALUES (?, ?)") + ALL + b"\1"
    for items in 2, 15, 130:
        orders = [order(rolls, words, items) for _ in range(2 * options.requests)]
        writes = [insert + listed([rolls.randbytes(16), text]) for text in orders]
        report(f"a write of {sum(map(len, orders)) // len(orders):,} bytes of JSON", nodes, "ew", server, writes)


def stalls(stack: ExitStack, options: argparse.Namespace) -> None:
    nodes = cluster(stack, options, [*RACKS, NON_REPLICA], "'dc1': 3")
    nodes[-1].load("create")
    nodes[-1].load("load --keys 2000")
    pool = stack.enter_context(ThreadPoolExecutor(1))
    words = f"get --keys 2000 --rate {options.rate} --span {options.seconds}s"
    for title, coordinators in ("the other replicas", nodes[:2]), ("a non-replica of its rack", nodes[3:]):
        for state in "calm", "stopping":
            before = sum(node.metric("kula_hedges_total") for node in coordinators)
            turn = pool.submit(coordinators[0].load, words, nodes=coordinators)
            while state == "stopping" and wait([turn], 0.8).not_done:
                os.kill(nodes[2].pid, signal.SIGSTOP)
                time.sleep(0.2)
                os.kill(nodes[2].pid, signal.SIGCONT)
            shown = ", ".join(f"{key} {turn.result()[key]:,}" for key in ("operations", "errors", "p99_us", "p999_us"))
            hedges = sum(node.metric("kula_hedges_total") for node in coordinators) - before
            print(f"n3 {state}, through {title}: {shown}, hedges {hedges:,.0f}", flush=True)


def main() -> None:
    parts = {"racks": racks, "centres": centres, "stalls": stalls}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--net", default="127.106.0", help="the first three numbers of the nodes' loopback addresses")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of all nodes")
    parser.add_argument("--requests", type=int, default=5000, help="requests for each count of bytes")
    parser.add_argument("--rate", type=int, default=2000, help="reads a second in stalls")
    parser.add_argument("--seconds", type=int, default=10, help="length of each turn of stalls")
    options = parser.parse_args()
    with ExitStack() as stack:
        parts[options.part](stack, options)


if __name__ == "__main__":
    main()

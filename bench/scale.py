#!/usr/bin/env python3
"""Measures nodes as on a large machine: many shards and tables, bounded memory, much data (bench/README.md)."""

from __future__ import annotations

import argparse
import os
import random
import time
from collections.abc import Iterator
from contextlib import ExitStack

from indexes import EXECUTE, QUORUM, Refused, Server, listed, number
from nodes import Node, wait_for

VALUE_BYTES = 5_000
STORED_VALUE_BYTES = 4_096
SIZES_LOAD = f"--value-bytes {STORED_VALUE_BYTES} --connections 4 --pipeline 16"
SIZES_MEMORY = "node.memory=2GiB"


def with_tables(server: Server, count: int) -> list[bytes]:
    """Creates the tables, and returns a prepared insert for each."""
    server.query("CREATE KEYSPACE many WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
    for table in range(count):
        server.query(f"CREATE TABLE many.t{table} (k int PRIMARY KEY, v blob)")
    return [server.prepare(f"INSERT INTO many.t{table} (k, v) VALUES (?, ?)") for table in range(count)]


def put(insert: bytes, key: int, value_bytes: int) -> bytes:
    return insert + QUORUM + b"\1" + listed([number(key), os.urandom(value_bytes)])


def flush(options: argparse.Namespace) -> None:
    with Node(options.binary, "n1", options.address, "storage.shards=64") as node:
        node.start()
        server = node.cql()
        puts = (put(insert, key, 100) for insert in with_tables(server, 50) for key in range(250))
        count, before, began = sum(1 for _ in server.answers(EXECUTE, puts)), node.files(), time.monotonic()
        node.task("flush")
        files, took = node.files() - before, time.monotonic() - began
        print(f"{count} values in 50 tables and 64 shards: {files} files, {took:.1f} s")


def tables(options: argparse.Namespace) -> None:
    with Node(options.binary, "n1", options.address, "storage.shards=64") as node:
        node.start()
        server = node.cql()
        inserts, rate = with_tables(server, 1_000), 10_000_000 // VALUE_BYTES
        began, cpu = time.monotonic(), server.cpu()

        def puts(keys: range) -> Iterator[bytes]:
            for key in keys:
                time.sleep(max(0.0, began + key / rate - time.monotonic()))
                yield put(random.choice(inserts), key, VALUE_BYTES)

        for end in range(30, options.seconds + 1, 30):
            # A refusal ends the run.
            for _ in server.answers(EXECUTE, puts(range((end - 30) * rate, end * rate)), under_way=4_000):
                pass
            took = time.monotonic() - began
            print(
                f"{took:.0f} s: {end * rate * VALUE_BYTES / took / 1e6:.1f} MB/s, none refused, {node.files()} files, "
                f"{node.descriptors()} open, {node.mebibytes():.0f} MiB, {(server.cpu() - cpu) / took:.2f} cores",
                flush=True,
            )
        node.stop()
        print(f"start: {node.start():.1f} s, {node.mebibytes():.0f} MiB")


def memory(options: argparse.Namespace) -> None:
    turns = [
        "load --keys 1000000 --connections 64 --pipeline 128 --span 10m",
        "get --keys 1000000 --connections 256 --pipeline 64",
        "mixed --keys 1000000 --connections 256 --pipeline 64",
        "put --keys 10000 --value-bytes 60000 --connections 256 --pipeline 16",
        "get --keys 10000 --value-bytes 60000 --connections 256 --pipeline 16",
        "put --keys 200 --value-bytes 1000000 --connections 256 --pipeline 2",
        "get --keys 200 --value-bytes 1000000 --connections 256 --pipeline 2",
    ]
    for size in options.memory:
        with Node(options.binary, "n1", options.address, f"node.memory={size}") as node:
            node.start()
            node.load("create")
            server = node.cql()
            for turn in turns:
                result = node.load(turn if "--span" in turn else f"{turn} --span 5s")
                counts = f"{result['operations']} served, {result['errors']} refused"
                print(f"{size}, {turn}: at most {server.peak_mebibytes():.0f} MiB; {counts}", flush=True)


def fill(node: Node, gigabytes: float) -> int:
    """Returns the number of keys."""
    keys = int(gigabytes * 1e9 / STORED_VALUE_BYTES)
    node.start()
    node.load("create")
    result = node.load(f"load --keys {keys} {SIZES_LOAD} --span 60m")
    if result["operations"] != keys:
        raise SystemExit(f"the load has failed: {result}")
    node.task("flush")
    return keys


def sizes(options: argparse.Namespace) -> None:
    prefix = options.address.rpartition(".")[0]
    with ExitStack() as stack:
        filled = []
        for index, gigabytes in enumerate(options.gigabytes, 1):
            node = stack.enter_context(Node(options.binary, f"{gigabytes:.0f}gb", f"{prefix}.{index}", SIZES_MEMORY))
            filled.append((node, fill(node, gigabytes)))
        for node, keys in filled:
            node.cql().settle()
            node.stop()
            took, idle = node.start(), node.mebibytes()
            stored, sstables = node.metric("kula_storage_sstable_bytes") / 1e9, node.metric("kula_storage_sstables{")
            print(f"{stored:.1f} GB, {keys} keys, {sstables:.0f} SSTables: start {took:.2f} s, then {idle:.0f} MiB")
        for work in ["get", "get", "get", "put"]:
            for node, keys in filled:
                server = node.cql()
                cpu, result = server.cpu(), node.load(f"{work} --keys {keys} {SIZES_LOAD} --span 4s")
                each = (server.cpu() - cpu) / result["operations"] * 1e6
                print(f"{node.name}, {work}: {each:.1f} us, {result['errors']} refused, {node.mebibytes():.0f} MiB")


def seal(options: argparse.Namespace) -> None:
    prefix, keys = options.address.rpartition(".")[0], 300_000
    settings = [f"join.seeds={prefix}.1:7000", "join.expect=3", "repair.seal_every=5s", "repair.interval=720h"]
    with ExitStack() as stack:
        nodes = [stack.enter_context(Node(options.binary, f"n{n}", f"{prefix}.{n}", *settings)) for n in (1, 2, 3)]
        for node in nodes:
            node.spawn()
        wait_for("a ring", lambda: all(node.is_ready() for node in nodes))
        nodes[0].cql().query(
            "CREATE KEYSPACE kula_load WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
        )

        def read_in_rounds() -> list[float]:
            def rounds() -> float:
                return sum(node.metric("kula_repair_seal_rounds_total") for node in nodes)

            wanted = rounds() + 3
            wait_for("three rounds", lambda: rounds() >= wanted, every=0.5)
            time.sleep(1.5)
            return [node.metric("kula_repair_read_bytes_total") for node in nodes]

        nodes[0].load("create")
        nodes[0].load(f"load --keys {keys} --connections 4 --pipeline 32 --span 10m")
        before = read_in_rounds()
        puts = nodes[0].load(f"put --keys {keys} --rate {keys // 200} --span 2s")["operations"]
        for node, old, new in zip(nodes, before, read_in_rounds(), strict=True):
            share = (new - old) / node.metric("kula_storage_sstable_bytes")
            print(
                f"{node.name}: after puts to {puts / keys:.1%} of the keys, three rounds read {share:.1%} of its bytes"
            )


def main() -> None:
    parts = {part.__name__: part for part in [flush, tables, memory, sizes, seal]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument(
        "--address", default="127.94.0.1", help="on loopback; seal and sizes take the first ones of its /24"
    )
    parser.add_argument("--seconds", type=int, default=300, help="length of the part tables")
    parser.add_argument("--gigabytes", type=float, nargs="+", default=[2, 20], help="data of the part sizes")
    parser.add_argument("--memory", nargs="+", default=["512MiB", "8GiB"], help="node.memory of the part memory")
    options = parser.parse_args()
    if not options.address.startswith("127."):
        parser.error(f"{options.address} is no loopback address")
    try:
        parts[options.part](options)
    except Refused as refusal:
        raise SystemExit(f"refused: {refusal}") from None


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures nodes as on a large machine: many shards and tables, bounded memory, much data (bench/README.md)."""

from __future__ import annotations

import argparse
import itertools
import os
import random
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from subprocess import CalledProcessError

from indexes import EXECUTE, QUORUM, Refused, Server, listed, number
from nodes import PORTS, Node, wait_for

VALUE_BYTES = 5_000
STORED_VALUE_BYTES = 4_096
# To each node: nearly as many as it takes at 512 MiB.
HTTP_CONNECTIONS = 240
BINARY_VALUE_BYTES = 65_536
SIZES_LOAD = f"--value-bytes {STORED_VALUE_BYTES} --connections 4 --pipeline 16"
SIZES_MEMORY = "node.memory=2GiB"
# Paxos refuses more conditional writes at a time.
THREADS_WORK = [
    "get --shape blob --pipeline 32",
    "put --shape blob --pipeline 32",
    "conditional --value-bytes 100 --pipeline 8",
]
COMMIT_LOG_NICENESS = 7
LOG_COUNTERS = ["kula_commitlog_records_total", "kula_commitlog_syncs_total"]
# Bytes of a value, keys, and requests under way on each connection. Each turn exceeds the cache at 512 MiB.
MEMORY_TURNS = [(1_024, 200_000, 64), (60_000, 3_000, 16), (1_000_000, 200, 2)]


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


def cluster(stack: ExitStack, options: argparse.Namespace, count: int, *settings: str) -> list[Node]:
    """Ready nodes, each of which is a replica of all keys of the CQL loads."""
    prefix = options.address.rpartition(".")[0]
    joining = [f"join.seeds={prefix}.1:7000", f"join.expect={count}"]
    nodes = [
        stack.enter_context(Node(options.binary, f"n{n}", f"{prefix}.{n}", *joining, *settings))
        for n in range(1, count + 1)
    ]
    for node in nodes:
        node.spawn()
    wait_for("a ring", lambda: all(node.is_ready() for node in nodes))
    replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {count}}}"
    nodes[0].cql().query(f"CREATE KEYSPACE kula_load WITH replication = {replication}")
    return nodes


def overload(nodes: list[Node], words: str, protocol: str) -> str:
    """The counts of one turn. A body may wait for memory longer than the load waits for an answer."""
    try:
        result = nodes[0].load(words, protocol, nodes)
    except CalledProcessError:
        wait_for("ready nodes", lambda: all(node.is_ready() for node in nodes))
        return "the load gave up"
    return f"{result['operations']} served, {result['errors']} refused"


def memory(options: argparse.Namespace) -> None:
    for size, protocol in itertools.product(options.memory, options.protocols):
        with ExitStack() as stack:
            nodes = cluster(stack, options, options.nodes, f"node.memory={size}")
            nodes[0].load("create", protocol)
            servers = [node.cql() for node in nodes]
            for value_bytes, keys, pipeline in MEMORY_TURNS:
                values = f"--keys {keys} --value-bytes {value_bytes}"
                # HTTP has one request under way on each connection.
                of_http = f"--connections {HTTP_CONNECTIONS * len(nodes)}"
                flood = of_http if protocol == "http" else f"--connections 240 --pipeline {pipeline}"
                # The binary protocol reads larger values than it writes, from the table of HTTP.
                writer = "http" if protocol == "binary" and value_bytes > BINARY_VALUE_BYTES else protocol
                nodes[0].load(f"load {values} --connections {4 * pipeline} --span 10m", writer, nodes)
                for work in ["put", "get", "mixed"] if writer == protocol else ["get"]:
                    counts = overload(nodes, f"{work} {values} {flood} --span 4s", protocol)
                    peak = max(server.peak_mebibytes() for server in servers)
                    print(f"{size}, {protocol}, {work} of {value_bytes} B: {peak:.0f} MiB; {counts}", flush=True)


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
    keys = 300_000
    with ExitStack() as stack:
        nodes = cluster(stack, options, 3, "repair.seal_every=5s", "repair.interval=720h")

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


def thread_times(node: Node) -> dict[tuple[str, str], int]:
    """Nanoseconds on a core so far, by the name and id of each thread."""
    times = {}
    for task in Path(f"/proc/{node.pid}/task").iterdir():
        # A thread that syncs or closes a file may have ended.
        with suppress(FileNotFoundError, ProcessLookupError):
            times[(task / "comm").read_text().strip(), task.name] = int((task / "schedstat").read_text().split()[0])
    return times


def thread_shares(before: Mapping[tuple[str, str], int], after: Mapping[tuple[str, str], int]) -> str:
    """Each kind of thread with its share of a node's CPU, and the work that only the busiest request thread has."""
    kinds = defaultdict(list)
    for thread, nanos in after.items():
        kinds[thread[0]].append(nanos - before.get(thread, 0))
    total, requests = sum(map(sum, kinds.values())), kinds["requests"]
    shares = [
        f"{name} ({len(times)}) {sum(times) / total:.1%}"
        for name, times in sorted(kinds.items(), key=lambda kind: -sum(kind[1]))
        if sum(times) >= total / 1000
    ]
    excess = (max(requests) - statistics.median(requests)) / total
    return f"{', '.join(shares)}; the busiest request thread has {excess:.1%} more than the median"


def thread_turn(work: str, coordinators: list[Node], sides: Mapping[str, Node]) -> None:
    """Sends the work to the coordinators, and prints the shares of each side's threads."""
    first = coordinators[0]
    before, logged = [thread_times(node) for node in sides.values()], [first.metric(name) for name in LOG_COUNTERS]
    result = first.load(f"{work} --span 3s", nodes=coordinators)
    after = [thread_times(node) for node in sides.values()]
    records, syncs = (first.metric(name) - old for name, old in zip(LOG_COUNTERS, logged, strict=True))
    counts = f"{result['operations']} served, {result['errors']} refused"
    print(f"{work.split()[0]}: {counts}, {records / max(syncs, 1):.0f} records a sync")
    for side, old, new in zip(sides, before, after, strict=True):
        print(f"  {side}: {thread_shares(old, new)}", flush=True)


def threads(options: argparse.Namespace) -> None:
    for count in [1, 3]:
        with ExitStack() as stack:
            nodes = cluster(stack, options, count, f"node.threads={options.threads}")
            flood = f"--keys 50000 --connections {4 * options.threads}"
            for shape in ["--shape blob", "--value-bytes 100"]:
                nodes[0].load(f"create {shape}")
                nodes[0].load(f"load {shape} {flood} --pipeline 32 --span 5m")
            # A commit log that is the limit finds full batches. On two cores it does so only at a low priority.
            for name, thread in (thread for node in nodes for thread in thread_times(node)):
                if name == "commit-log":
                    os.setpriority(os.PRIO_PROCESS, int(thread), COMMIT_LOG_NICENESS)
            for work in THREADS_WORK:
                thread_turn(f"{work} {flood}", nodes, {"alone" if count == 1 else "one of three": nodes[0]})
                if count > 1:
                    thread_turn(f"{work} {flood}", nodes[:1], {"only coordinator": nodes[0], "only replica": nodes[1]})


def run_part(parser: argparse.ArgumentParser, parts: Mapping[str, Callable[[argparse.Namespace], None]]) -> None:
    options = parser.parse_args()
    if not options.address.startswith("127."):
        parser.error(f"{options.address} is no loopback address")
    try:
        parts[options.part](options)
    except Refused as refusal:
        raise SystemExit(f"refused: {refusal}") from None


def main() -> None:
    parts = {part.__name__: part for part in [flush, tables, memory, sizes, seal, threads]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument(
        "--address", default="127.94.0.1", help="on loopback; parts with several nodes take the first ones of its /24"
    )
    parser.add_argument("--seconds", type=int, default=300, help="length of the part tables")
    parser.add_argument("--gigabytes", type=float, nargs="+", default=[2, 20], help="data of the part sizes")
    parser.add_argument("--memory", nargs="+", default=["512MiB", "8GiB"], help="node.memory of the part memory")
    parser.add_argument("--protocols", nargs="+", choices=PORTS, default=list(PORTS), help="of the part memory")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=3, help="of the part memory")
    parser.add_argument("--threads", type=int, default=16, help="node.threads of the part threads")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

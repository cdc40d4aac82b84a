#!/usr/bin/env python3
"""Measures materialized views: their cost for a write, and the first rows of a partition (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import random
import statistics
import subprocess
from contextlib import ExitStack

from indexes import QUERY, QUORUM, Server, number, row_count, sized, warm
from nodes import Node
from scale import cluster, run_part

INSERT = "INSERT INTO views.viewed (k, g, v) VALUES (?, ?, ?)"
FIRST_TEN = "SELECT k, v FROM views.by_g WHERE g = ? ORDER BY k {} LIMIT 10"
QUERIES = 3000
USERS_BY = (
    "CREATE MATERIALIZED VIEW kula_load.users_by AS SELECT * FROM kula_load.users"
    " WHERE {0} IS NOT NULL AND id IS NOT NULL PRIMARY KEY ({0}, id)"
)
COLUMNS = ["", "age", "email"]
PUTS = "put --span 4s --keys 10000000 --connections 4 --pipeline 32"


def create(server: Server, replicas: int) -> None:
    replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {replicas}}}"
    server.query(f"CREATE KEYSPACE views WITH replication = {replication}")
    server.query("CREATE TABLE views.viewed (k int PRIMARY KEY, g int, v blob)")
    server.query(
        "CREATE MATERIALIZED VIEW views.by_g AS SELECT * FROM views.viewed"
        " WHERE g IS NOT NULL AND k IS NOT NULL PRIMARY KEY (g, k)"
    )


def started(stack: ExitStack, options: argparse.Namespace, count: int) -> tuple[list[Node], list[Server]]:
    nodes = cluster(stack, options, count, "node.threads=1", "node.memory=2GiB")
    servers = [node.cql() for node in nodes]
    create(servers[0], min(count, 3))
    return nodes, servers


def row(key: int, group: int) -> list[bytes]:
    return [number(key), number(group), random.randbytes(100)]


def put(options: argparse.Namespace) -> None:
    """One node's CPU for an insert with a view and without, in alternating turns."""
    with ExitStack() as stack:
        [node] = cluster(stack, options, 1, "node.threads=1", "node.memory=2GiB")
        failures: list[str] = []

        def turn(host: str, server: Server, column: str) -> float:
            def load(words: str) -> str:
                run = [options.binary, *f"bench load cql {words} --shape row --nodes {host}:9042".split()]
                return subprocess.run(run, check=True, stdout=subprocess.PIPE, text=True).stdout

            server.query("DROP KEYSPACE IF EXISTS kula_load")
            load("create")
            if column:
                server.query(USERS_BY.format(column))
            server.settle()
            cpu, result = server.cpu(), json.loads(load(PUTS))
            if result["errors"]:
                failures.append(f"{result['errors']} of {result['operations']} puts have failed at {host}")
            if host == node.host:
                node.task("flush")
            server.settle()
            micros = (server.cpu() - cpu) / int(result["operations"]) * 1e6
            return micros

        sides = {f"Kula, view by {column or 'nothing'}": (node.host, node.cql(), column) for column in COLUMNS}
        if options.cassandra:
            host, pid = options.cassandra
            peer = sides["Cassandra, view by age"] = (host, Server(host, int(pid)), "age")
            warm(lambda: turn(*peer))
        rounds = [[turn(*side) for side in sides.values()] for _ in range(7)]
        for at, name in enumerate(sides):
            micros, ratios = [it[at] for it in rounds], sorted(it[at] / it[0] for it in rounds)
            print(f"{name}: {statistics.median(micros):.1f} µs a put, at best {min(micros):.1f};", end=" ")
            print(f"{statistics.median(ratios):.2f} x the first line ({ratios[0]:.2f} to {ratios[-1]:.2f})")
        if failures:
            raise SystemExit("\n".join(failures))


def first_ten(servers: list[Server], group: int, order: str, queries: int) -> float:
    """Milliseconds of CPU on all nodes for one query."""
    cpu = sum(server.cpu() for server in servers)
    servers[0].select(FIRST_TEN.format(order), [number(group)] * queries, under_way=4)
    return (sum(server.cpu() for server in servers) - cpu) / queries * 1e3


def read(options: argparse.Namespace) -> None:
    """The first ten rows of a large and of a small partition on one node, in alternating turns."""
    with ExitStack() as stack:
        ([node], servers), sizes = started(stack, options, 1), [options.rows, 10_000]
        servers[0].load(INSERT, lambda key: row(key, int(key >= sizes[0])), sum(sizes), 50)
        node.task("flush")
        servers[0].settle()
        for order in ["ASC", "DESC"]:
            turns = [[first_ten(servers, group, order, QUERIES) for group in range(2)] for _ in range(3)]
            for size, millis in zip(sizes, zip(*turns, strict=True), strict=True):
                print(f"{order}, of {size} rows: {statistics.median(millis):.2f} ms")


def spread(options: argparse.Namespace) -> None:
    """The first ten rows of a partition at QUORUM, on three nodes and on twelve."""
    for count in [3, 12]:
        with ExitStack() as stack:
            nodes, servers = started(stack, options, count)
            servers[0].load(INSERT, lambda key: row(key, key % 10), 20_000, 10)
            nodes[0].task("flush")
            millis = [first_ten(servers, group, "ASC", QUERIES // count) for group in range(3)]
            print(f"{count} nodes: {statistics.median(millis):.2f} ms of CPU on all nodes")


def queue(options: argparse.Namespace) -> None:
    """The first ten pending jobs behind 20,000 finished ones, beside ten that have none before them."""
    with ExitStack() as stack:
        [node], servers = started(stack, options, 1)
        server, finished = servers[0], 20_000
        for name, flushes in {"memtable": "", "SSTable": "b", "SSTable and memtable": "a", "SSTables": "ab"}.items():
            millis = []
            for count in [0, finished]:
                server.query("TRUNCATE views.viewed")
                server.load(INSERT, lambda key: row(key, 0), count + 10, 10)
                if "a" in flushes:
                    node.task("flush")
                server.load("UPDATE views.viewed SET g = 1 WHERE k = ?", lambda key: [number(key)], count, 50)
                if "b" in flushes:
                    node.task("flush")
                server.settle()
                first = first_ten(servers, 0, "ASC", 1)
                millis.append((first + QUERIES * first_ten(servers, 0, "ASC", QUERIES)) / (1 + QUERIES))
            print(f"{name}: {millis[1]:.2f} ms, {millis[1] / millis[0]:.2f} x; the first query took {first:.0f} ms")


def all_pages(server: Server, text: str, rows: int, size: int) -> float:
    """Milliseconds of CPU for a result of so many rows, in pages of this size."""
    cpu, turns = server.cpu(), 0
    while server.cpu() - cpu < 0.3:
        flags, state, found = b"\4", b"", 0
        while flags:
            answer = server.ask(QUERY, sized(text.encode()) + QUORUM + flags + number(size) + state)
            has_more = answer[7] & 2
            flags, state = (b"\x0c", answer[12 : 16 + int.from_bytes(answer[12:16], "big")]) if has_more else (b"", b"")
            found += row_count(answer[:12] + answer[12 + len(state) :])
        if (int.from_bytes(answer[-8:], "big") if "count" in text else found) != rows:
            raise SystemExit(f"{text} has not found {rows} rows")
        turns += 1
    return (server.cpu() - cpu) / turns * 1e3


def partition(options: argparse.Namespace) -> None:
    """30,000 rows of a view with its table's partition key, in an order that is random in the table."""
    with ExitStack() as stack:
        ([node], [server]), rows, dice = started(stack, options, 1), 30_000, random.Random(1)
        server.query("CREATE TABLE views.wide (p int, k int, g int, v blob, PRIMARY KEY (p, k))")
        server.query(
            "CREATE MATERIALIZED VIEW views.sorted AS SELECT * FROM views.wide"
            " WHERE p IS NOT NULL AND g IS NOT NULL AND k IS NOT NULL PRIMARY KEY (p, g, k)"
        )
        insert = "INSERT INTO views.wide (p, k, g, v) VALUES (1, ?, ?, ?)"
        server.load(insert, lambda key: row(key, dice.randrange(rows)), rows, 50)
        for place in ["memtable", "SSTable"]:
            server.settle()
            for shown, size in [("count(*)", 5000), *(("*", size) for size in options.page_sizes)]:
                texts = [f"SELECT {shown} FROM views.{name} WHERE p = 1" for name in ["wide", "sorted"]]
                turns = [[all_pages(server, text, rows, size) for text in texts] for _ in range(3)]
                table, view = map(statistics.median, zip(*turns, strict=True))
                print(f"{place}, SELECT {shown} in pages of {size}:", end=" ")
                print(f"{view:.1f} ms, {view / table:.2f} x the table's {table:.1f} ms")
            node.task("flush")


def main() -> None:
    parts = {part.__name__: part for part in [put, read, spread, queue, partition]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.98.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--rows", type=int, default=1_000_000, help="of the large partition")
    parser.add_argument("--page-sizes", type=int, nargs="+", default=[30_000, 5000, 1000, 500, 100])
    help = "for puts: the loopback address and process of a Cassandra with views, whose keyspace kula_load is replaced"
    parser.add_argument("--cassandra", nargs=2, metavar=("ADDRESS", "PID"), help=help)
    if not (parser.parse_args().cassandra or ["127."])[0].startswith("127."):
        parser.error("only loopback addresses take load")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures materialized views: their cost for a write, and the first rows of a partition (bench/README.md)."""

from __future__ import annotations

import argparse
import random
import statistics
from contextlib import ExitStack

from indexes import EXECUTE, QUORUM, Server, listed, number
from nodes import Node
from scale import cluster, run_part

INSERT = "INSERT INTO views.{} (k, g, v) VALUES (?, ?, ?)"
FIRST_TEN = "SELECT k, v FROM views.by_g WHERE g = ? ORDER BY k {} LIMIT 10"
QUERIES = 3000


def create(server: Server, replicas: int) -> None:
    replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {replicas}}}"
    server.query(f"CREATE KEYSPACE views WITH replication = {replication}")
    for table in ["plain", "viewed"]:
        server.query(f"CREATE TABLE views.{table} (k int PRIMARY KEY, g int, v blob)")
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
    """One node's CPU for an insert with a view and without, in alternating turns. Each turn ends with a flush."""
    with ExitStack() as stack:
        ([node], [server]), turns = started(stack, options, 1), dict[str, list[float]](plain=[], viewed=[])
        count = options.rows // 10
        for turn, table in enumerate(["plain", "viewed", "viewed", "plain"] * 2):
            statement, cpu = server.prepare(INSERT.format(table)), server.cpu()
            rows = (row(key, random.randrange(1000)) for key in range(turn * count, (turn + 1) * count))
            for _ in server.answers(EXECUTE, (statement + QUORUM + b"\1" + listed(values) for values in rows)):
                pass
            node.task("flush")
            server.settle()
            turns[table].append((server.cpu() - cpu) / count * 1e6)
        for table, micros in turns.items():
            print(f"{table}: {statistics.median(micros):.1f} µs a put, of", *(f"{it:.1f}" for it in micros))


def first_ten(servers: list[Server], group: int, order: str, queries: int) -> float:
    """Milliseconds of CPU on all nodes for one query."""
    cpu = sum(server.cpu() for server in servers)
    servers[0].select(FIRST_TEN.format(order), [number(group)] * queries, under_way=4)
    return (sum(server.cpu() for server in servers) - cpu) / queries * 1e3


def read(options: argparse.Namespace) -> None:
    """The first ten rows of a large and of a small partition on one node, in alternating turns."""
    with ExitStack() as stack:
        ([node], servers), sizes = started(stack, options, 1), [options.rows, 10_000]
        servers[0].load(INSERT.format("viewed"), lambda key: row(key, int(key >= sizes[0])), sum(sizes), 50)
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
            servers[0].load(INSERT.format("viewed"), lambda key: row(key, key % 10), 20_000, 10)
            nodes[0].task("flush")
            millis = [first_ten(servers, group, "ASC", QUERIES // count) for group in range(3)]
            print(f"{count} nodes: {statistics.median(millis):.2f} ms of CPU on all nodes")


def main() -> None:
    parts = {part.__name__: part for part in [put, read, spread]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.98.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--rows", type=int, default=1_000_000, help="of the large partition, and ten times a turn")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

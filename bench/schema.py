#!/usr/bin/env python3
"""Measures the cost of schema changes after a long history and beside many tables (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import time
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from nodes import Node, wait_for
from scale import cluster, run_part

COLUMNS = ", ".join(["id int PRIMARY KEY", *(f"column_{n} text" for n in range(19))])
SUITE = [
    "CREATE KEYSPACE test WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    *(f"CREATE TABLE test.t{n} ({COLUMNS})" for n in range(20)),
    "DROP KEYSPACE test",
]
# Eras and checkpoints come every few runs, so a figure is the mean of this many.
RUNS_MEASURED = 20
TABLES_MAX = 16_384


class Cluster:
    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        # The suite drops a keyspace with one copy, of which the stopped node has a share.
        forced = ["schema.force_removals=true"] if options.one_down else []
        self.nodes = cluster(stack, options, options.nodes, "node.threads=1", "node.memory=2GiB", *forced)
        if options.one_down:
            self.nodes.pop().stop()
        self.servers = [node.cql() for node in self.nodes]

    def run(self, statements: Iterable[str]) -> None:
        for statement in statements:
            self.servers[0].query(statement)

    def create(self, numbers: range) -> None:
        self.run(f"CREATE TABLE kula_load.t{n} ({COLUMNS})" for n in numbers)

    def totals(self) -> list[float]:
        """The nodes' CPU in ms, their bytes in write calls, and their bytes to each other."""
        written = (Path(f"/proc/{node.pid}/io").read_text().partition("wchar:")[2].split()[0] for node in self.nodes)
        ends = " or ".join(f"src {node.host}:7000 or dst {node.host}:7000" for node in self.nodes)
        sockets = subprocess.run(["ss", "-tin", ends], check=True, stdout=subprocess.PIPE, text=True).stdout
        sent = map(float, re.findall(r"bytes_sent:(\d+)", sockets))
        return [1000 * sum(server.cpu() for server in self.servers), sum(map(float, written)), sum(sent)]

    def report(self, title: str, statements: list[str], times: int) -> None:
        before = self.totals()
        self.run(statements * times)
        cpu, written, sent = ((late - early) / times for early, late in zip(before, self.totals(), strict=True))
        print(f"{title}: {cpu:.1f} ms of CPU, {written:,.0f} bytes written, {sent:,.0f} sent; {state(self.nodes[0])}")


def state(node: Node) -> str:
    return f"schema.state has {(node.data / 'schema.state').stat().st_size:,} B, the node {node.mebibytes():.0f} MiB"


def suite(options: argparse.Namespace) -> None:
    """A run of a test suite that creates and drops a keyspace with 20 tables, early and late."""
    with ExitStack() as stack:
        nodes = Cluster(stack, options)
        nodes.run(SUITE * 9)
        nodes.report("run 10", SUITE, RUNS_MEASURED)
        nodes.run(SUITE * (options.count - 10 - RUNS_MEASURED))
        nodes.report(f"run {options.count}", SUITE, RUNS_MEASURED)


def beside(options: argparse.Namespace) -> None:
    """The creation and the drop of a table, so often that the mean includes a checkpoint of the whole schema."""
    with ExitStack() as stack:
        nodes = Cluster(stack, options)
        for tables in (range(20), range(20, options.count)):
            nodes.create(tables)
            pair = [f"CREATE TABLE kula_load.brief ({COLUMNS})", "DROP TABLE kula_load.brief"]
            nodes.report(f"beside {tables.stop} tables", pair, max(200, tables.stop))


def most(options: argparse.Namespace) -> None:
    """As many tables as the limits allow, and a restart with them."""
    with ExitStack() as stack:
        nodes, began = Cluster(stack, options), time.monotonic()
        # The cluster has the bucket kv.default, and with several nodes the batch log.
        count = TABLES_MAX - (1 if options.nodes == 1 else 2)
        nodes.create(range(count))
        last = nodes.nodes[-1]
        print(f"{TABLES_MAX} tables after {time.monotonic() - began:.0f} s; {state(last)}")
        last.stop()
        print(f"a start takes {last.start():.1f} s")
        wait_for("a warning", lambda: f"{TABLES_MAX} of at most" in str(json.loads(last.get("/v1/status"))), 60, 1)
        last.cql().query(f"INSERT INTO kula_load.t{count - 1} (id) VALUES (1)")


def main() -> None:
    parts = {part.__name__: part for part in [suite, beside, most]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.93.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--one-down", action="store_true", help="stops a member first, so that nothing is forgotten")
    parser.add_argument("--count", type=int, default=2000, help="runs of the part suite, tables of the part beside")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

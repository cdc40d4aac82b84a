#!/usr/bin/env python3
"""Finds requests whose cost grows with data that they do not name (bench/README.md)."""

from __future__ import annotations

import argparse
import math
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import count, groupby

from cliff_cases import COLUMNS, EXCUSED, FLUSH, KEYSPACE, PLACES, SHAPES, SHORT, Shape
from cliff_client import Client, Cost, CountedNode, SecuredNode, Turns, cpu_micros, for_table, is_http
from indexes import Refused, Server
from nodes import Node
from scale import cluster

RATIO_MAX, ROUND_TRIPS_MAX, COMPARED = 3, 3, 20
SETTINGS = ["repair.seal_every=off"]
# By default Cassandra acknowledges a write before its sync, which would be most of the cost of a small write.
SYNC_OF_PEER = ["storage.sync.mode=periodic", "storage.sync.ms=10000"]
TABLES = count()
CREATE_KEYSPACE = (
    f"CREATE KEYSPACE {KEYSPACE} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 1}}"
)


@dataclass
class Case:
    """A table with something large in it."""

    shape: Shape
    beside: str
    place: str

    def fill(self, client: Client, size: int, options: str = "") -> str:
        """Creates a table with the row that the statements name, and `size` items beside it. Returns its name."""
        name, beside = f"t{next(TABLES)}", self.shape.besides[self.beside]
        create = [text + options if text.startswith("CREATE TABLE") else text for text in self.shape.create]
        flushed = {"memtable": 0, "disk": size, "both": size // 2}[self.place]
        items = [[text for n in part for text in beside.item(n)] for part in split(size, flushed)]
        client.run(for_table([*create, *items[0], *([FLUSH] if flushed else []), *items[1]], name))
        return name

    def cost(self, client: Client, table: str, statement: str, size: int, turns: Turns) -> Cost:
        under_way = size if self.shape.besides[self.beside].is_concurrency else 4
        return client.cost(for_table(self.shape.statements[statement], table), turns, under_way)


@dataclass
class Pair:
    case: Case
    statement: str
    small: Cost
    large: Cost
    # The CPU of Kula and of the peer at the large size, in alternating turns.
    compared: tuple[float, float] | None = None

    def ratio(self) -> float:
        # A request that no replica serves has no round trip that could grow.
        served = self.large.served / max(self.small.served, 1)
        return max(self.large.work / self.small.work, self.large.sent / max(self.small.sent, 1), served)

    def fault(self, replicas: int) -> str:
        if " IN" in self.statement and self.large.served > ROUND_TRIPS_MAX * replicas:
            return "round trips"
        if self.compared and self.compared[0] > self.compared[1]:
            return "above the peer"
        if self.ratio() <= RATIO_MAX:
            return ""
        return "a stated limit" if (self.statement, self.case.beside) in EXCUSED else "grows"


def split(size: int, first: int) -> list[range]:
    return [range(1, first + 1), range(first + 1, size + 1)]


def started(node: Node) -> Node:
    node.start()
    node.cql().query(CREATE_KEYSPACE)
    return node


def client_of(nodes: list[Node]) -> Client:
    first = nodes[0]
    client = Client(
        first.host,
        first.cql(),
        flush=lambda: first.task("flush"),
        work=first.work if isinstance(first, CountedNode) else lambda: cpu_micros(node.pid for node in nodes),
        served=lambda: sum(node.metric("kula_replica_served_total") for node in nodes),
    )
    client.run([f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.named ({COLUMNS})"])
    return client


def cases(options: argparse.Namespace) -> Iterator[Case]:
    for shape in SHAPES:
        for name, beside in shape.besides.items():
            if name in options.beside and any(statement in options.statement for statement in shape.statements):
                yield from (Case(shape, name, place) for place in (options.place if beside.is_stored else PLACES[:1]))


def sweep(case: Case, options: argparse.Namespace) -> list[Pair]:
    """A cluster of its own keeps each case from lying beside the next."""
    statements = [name for name in case.shape.statements if name in options.statement]
    with ExitStack() as stack:
        if case.beside == "roles":
            nodes = [started(stack.enter_context(SecuredNode(options.binary, "n1", options.address, *SETTINGS)))]
        else:
            nodes = cluster(stack, options, options.nodes, *SETTINGS)
        client, costs = client_of(nodes), []
        for size in case.shape.besides[case.beside].sizes():
            table = case.fill(client, size, " WITH cdc = true" if options.cdc else "")
            costs.append([case.cost(client, table, name, size, Turns()) for name in statements])
    return [Pair(case, *measured) for measured in zip(statements, *costs, strict=True)]


def short_sweep(options: argparse.Namespace) -> list[Pair]:
    """The tables are filled before the restart, because Callgrind is slow. The commit log restores the memtables."""
    timeouts = [f"coordinator.{kind}_timeout=60s" for kind in ["read", "write"]]
    node = CountedNode(options.binary, "n1", options.address, *SETTINGS, *timeouts, "node.threads=1")
    with node:
        client, filled, pairs = client_of([started(node)]), [], []
        for name, statement, beside, requests in SHORT:
            shape = next(it for it in SHAPES if statement in it.statements)
            case = Case(replace(shape, besides={name: beside}), name, "memtable")
            # A turn that ended by the clock would have fewer requests on a busy machine, and so another count for each.
            turns = Turns(requests, seconds=math.inf, count=5)
            filled.append((case, statement, turns, [case.fill(client, size) for size in beside.sizes()]))
        node.restart_counted()
        client = client_of([node])
        for case, statement, turns, tables in filled:
            costs = (client.cost(for_table(case.shape.statements[statement], it), turns, 1) for it in tables)
            # Other suites of CI share the loopback interface, so its bytes say nothing.
            small, large = (replace(cost, sent=0) for cost in costs)
            pairs.append(Pair(case, statement, small, large))
        return pairs


def compare(pairs: list[Pair], options: argparse.Namespace) -> None:
    """Measures the pairs again, in turns with the peer. Its first turn is long, which warms its compiler."""
    host, pid = options.peer.split("=")
    flush = shlex.split(options.peer_flush)
    peer = Client(
        host,
        Server(host, int(pid)),
        flush=lambda: subprocess.run(flush, check=True),
        work=lambda: cpu_micros([int(pid)]),
        served=lambda: 0,
    )
    peer.server.query(f"DROP KEYSPACE IF EXISTS {KEYSPACE}")
    peer.run([CREATE_KEYSPACE])
    peer.run([f"CREATE TABLE {KEYSPACE}.named ({COLUMNS})"])

    def order(pair: Pair) -> tuple[int, str, str, int]:
        shape = pair.case.shape
        return SHAPES.index(shape), pair.case.beside, pair.case.place, list(shape.statements).index(pair.statement)

    for case, alike in groupby(sorted(pairs, key=order), lambda pair: pair.case):
        small, large = case.shape.besides[case.beside].sizes()
        with ExitStack() as stack:
            clients = [client_of(cluster(stack, options, 1, *SETTINGS, *SYNC_OF_PEER)), peer]
            warm = case.fill(peer, small)
            sides = [(client, case.fill(client, large)) for client in clients]
            for pair in alike:
                case.cost(peer, warm, pair.statement, small, Turns(requests=20_000, seconds=2, count=1))
                turn = Turns(requests=200, seconds=0.5, count=1)
                turns = [[case.cost(*side, pair.statement, large, turn).work for side in sides] for _ in range(5)]
                own, theirs = map(min, zip(*turns, strict=True))
                pair.compared = own, theirs


def report(pairs: list[Pair], options: argparse.Namespace) -> None:
    unit = "1,000 instructions" if options.short else "µs"
    titles = [
        "request",
        "beside",
        "where",
        "ratio",
        unit,
        "large",
        "bytes",
        "large",
        "served",
        "large",
        "Kula; peer",
        "fault",
    ]
    print(f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|")
    for at, pair in enumerate(pairs):
        if at < options.shown or pair.fault(options.nodes):
            small, large = pair.small, pair.large
            figures = [small.work, large.work, small.sent, large.sent, small.served, large.served]
            cells = [pair.statement, pair.case.beside, pair.case.place, f"{pair.ratio():.1f}"]
            cells += [f"{figure:,.0f}" if figure else "" for figure in figures]
            cells += ["; ".join(f"{work:,.0f}" for work in pair.compared or ()), pair.fault(options.nodes)]
            print(f"| {' | '.join(cells)} |")


def main() -> None:
    besides = list(dict.fromkeys(name for shape in SHAPES for name in shape.besides))
    statements = [name for shape in SHAPES for name in shape.statements]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--address", default="127.82.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="each is a replica of all data")
    parser.add_argument("--beside", nargs="+", choices=besides, default=besides)
    parser.add_argument("--statement", nargs="+", choices=statements, default=statements)
    parser.add_argument("--place", nargs="+", choices=PLACES, default=PLACES)
    parser.add_argument("--cdc", action="store_true", help="the tables of CQL have a change feed")
    parser.add_argument("--shown", type=int, default=40, help="lines of the result, beside those with a fault")
    parser.add_argument("--short", action="store_true", help="three pairs on one node, by instructions; needs Valgrind")
    parser.add_argument("--peer", metavar="HOST=PID", help=f"one Cassandra, whose keyspace {KEYSPACE} is replaced")
    parser.add_argument("--peer-flush", metavar="COMMAND", help="flushes the peer's memtables")
    options = parser.parse_args()
    for address in [options.address, *([options.peer] if options.peer else [])]:
        if not address.startswith("127."):
            parser.error(f"{address} is no loopback address")
    if options.peer and (options.short or options.nodes > 1 or not options.peer_flush or "=" not in options.peer):
        parser.error("--peer takes HOST=PID, needs --peer-flush, and is compared with the whole sweep on one node")
    try:
        pairs = (
            short_sweep(options) if options.short else [it for case in cases(options) for it in sweep(case, options)]
        )
        pairs.sort(key=Pair.ratio, reverse=True)
        if options.peer:
            in_cql = [pair for pair in pairs if not is_http(pair.case.shape.create[0]) and pair.case.beside != "roles"]
            compare(in_cql[:COMPARED], options)
    except Refused as refusal:
        raise SystemExit(f"refused: {refusal}") from None
    if not pairs:
        raise SystemExit("no request is crossed with what these options name")
    report(pairs, options)
    faults = [pair.fault(options.nodes) for pair in pairs]
    stated = faults.count("a stated limit")
    if unexcused := len(pairs) - stated - faults.count(""):
        raise SystemExit(f"{unexcused} of {len(pairs)} pairs have a fault, and {stated} grow by a stated limit")
    print(f"none of {len(pairs)} pairs has a fault; {stated} grow by a stated limit")


if __name__ == "__main__":
    main()

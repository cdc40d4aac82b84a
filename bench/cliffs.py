#!/usr/bin/env python3
"""Finds statements whose cost grows with data that they do not name (bench/README.md)."""

from __future__ import annotations

import argparse
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count, islice, product, takewhile

from indexes import EXECUTE, QUERY, QUORUM, Refused, listed, number, sized
from nodes import Node, loopback_bytes
from scale import cluster, thread_times

KEYSPACE = "kula_load"
COLUMNS = "k int, c int, s int STATIC, sm map<int, text> STATIC, v int, m map<int, text>, PRIMARY KEY (k, c)"
ROW = "k = 1 AND c = 0"
GROWTH, RATIO_MAX = 100, 3
# A turn ends after so many requests or seconds. Writes must stay few, or they would become what lies beside them.
TURN_REQUESTS, TURN_SECONDS, TURNS = 40, 0.1, 3
PLACES = ["memtable", "disk", "both"]


@dataclass
class Beside:
    """Something that can be large."""

    small: int
    # The statements that add the item with this number. `{t}` stands for the table.
    item: Callable[[int], list[str]]
    is_stored: bool = True


def element(column: str, where: str, n: int) -> str:
    return f"UPDATE {{t}} SET {column}[{n}] = 'an element' WHERE {where}"


def row(n: int) -> str:
    return f"INSERT INTO {{t}} (k, c, v) VALUES (1, {2 * n}, 1)"


BESIDES = {
    "elements": Beside(200, lambda n: [element("m", ROW, n)]),
    "deleted elements": Beside(200, lambda n: [element("m", ROW, n), f"DELETE m[{n}] FROM {{t}} WHERE {ROW}"]),
    "replaced elements": Beside(200, lambda n: [f"UPDATE {{t}} SET m = {{{n}: 'an element'}} WHERE {ROW}"]),
    "static elements": Beside(200, lambda n: [element("sm", "k = 1", n)]),
    "rows": Beside(200, lambda n: [row(n)]),
    "deleted rows": Beside(200, lambda n: [row(n), f"DELETE FROM {{t}} WHERE k = 1 AND c = {2 * n}"]),
    "deleted ranges": Beside(200, lambda n: [f"DELETE FROM {{t}} WHERE k = 1 AND c >= {2 * n} AND c < {2 * n + 1}"]),
    "columns": Beside(10, lambda n: [f"ALTER TABLE {{t}} ADD c{n} int", f"UPDATE {{t}} SET c{n} = 1 WHERE {ROW}"]),
    "tables": Beside(4, lambda n: [f"CREATE TABLE {{t}}_{n} (k int PRIMARY KEY, a int, b text)"], is_stored=False),
}

# The reads come first, because a write brings its row back into the memtable.
# A marker gets a new negative number each time.
STATEMENTS = {
    "read a column": f"SELECT v FROM {{t}} WHERE {ROW}",
    "read an element": f"SELECT m[0] FROM {{t}} WHERE {ROW}",
    "read a static column": "SELECT s FROM {t} WHERE k = 1 LIMIT 1",
    "read the first row": "SELECT v FROM {t} WHERE k = 1 LIMIT 1",
    "read the last row": "SELECT v FROM {t} WHERE k = 1 ORDER BY c DESC LIMIT 1",
    "read rows by IN": f"SELECT v FROM {{t}} WHERE k = 1 AND c IN ({', '.join(map(str, range(1, 40, 2)))})",
    "scan one row": "SELECT v FROM {t} LIMIT 1",
    "read a table's columns": f"SELECT * FROM system_schema.columns WHERE keyspace_name = '{KEYSPACE}' "
    "AND table_name = 'named'",
    "write a column": f"UPDATE {{t}} SET v = ? WHERE {ROW}",
    "write a static column": "UPDATE {t} SET s = ? WHERE k = 1",
    "add an element": f"UPDATE {{t}} SET m[?] = 'new' WHERE {ROW}",
    "delete an element": f"DELETE m[?] FROM {{t}} WHERE {ROW}",
    "add a row": "INSERT INTO {t} (k, c, v) VALUES (1, ?, 1)",
    "delete a row": "DELETE FROM {t} WHERE k = 1 AND c = ?",
    "delete a range": "DELETE FROM {t} WHERE k = 1 AND c < ?",
    "write on a condition": f"UPDATE {{t}} SET v = ? WHERE {ROW} IF EXISTS",
}


@dataclass
class Cost:
    """The cost of one request on all nodes."""

    micros: float
    # Bytes on the loopback interface, which has those of the client and those between the nodes.
    sent: float


@dataclass
class Pair:
    title: str
    small: Cost
    large: Cost

    def ratio(self) -> float:
        return max(self.large.micros / self.small.micros, self.large.sent / self.small.sent)


class Sweep:
    def __init__(self, nodes: list[Node], statements: list[str]) -> None:
        self.nodes, self.server, self.statements, self.tables = nodes, nodes[0].cql(), statements, count()
        self.server.query(f"CREATE TABLE {KEYSPACE}.named ({COLUMNS})")

    def nanos(self) -> Counter[tuple[str, str]]:
        """By thread, so that one which ends takes nothing from a difference."""
        return Counter({thread: nanos for node in self.nodes for thread, nanos in thread_times(node).items()})

    def fill(self, beside: Beside, size: int, place: str) -> str:
        """Creates a table with the row that the statements name, and `size` items beside it."""
        table = f"{KEYSPACE}.t{next(self.tables)}"
        self.server.query(f"CREATE TABLE {table} ({COLUMNS})")
        self.server.query(f"INSERT INTO {table} (k, c, s, v) VALUES (1, 0, 1, 1)")
        flushed = {"memtable": 0, "disk": size, "both": size // 2}[place]
        for numbers, is_flushed in [(range(1, flushed + 1), flushed > 0), (range(flushed + 1, size + 1), False)]:
            texts = [text.replace("{t}", table) for n in numbers for text in beside.item(n)]
            changes_schema = any(text.startswith(("CREATE", "ALTER")) for text in texts)
            bodies = (sized(text.encode()) + QUORUM + b"\0" for text in texts)
            for _ in self.server.answers(QUERY, bodies, 1 if changes_schema else 32):
                pass
            if is_flushed:
                self.nodes[0].task("flush")
        return table

    def cost(self, text: str) -> Cost:
        """The cheapest of some turns, because background work only adds to a turn."""
        statement, numbers = self.server.prepare(text), count(-1, -1)

        def turn() -> Cost:
            nanos, sent, until = self.nanos(), loopback_bytes(), time.monotonic() + TURN_SECONDS
            values = (listed([number(n)] * text.count("?")) for n in islice(numbers, TURN_REQUESTS))
            bodies = (statement + QUORUM + b"\1" + it for it in takewhile(lambda _: time.monotonic() < until, values))
            served = max(1, sum(1 for _ in self.server.answers(EXECUTE, bodies, 4)))
            return Cost((self.nanos() - nanos).total() / served / 1e3, (loopback_bytes() - sent) / served)

        return min((turn() for _ in range(TURNS)), key=lambda cost: cost.micros)

    def costs(self, beside: Beside, size: int, place: str) -> list[Cost]:
        table = self.fill(beside, size, place)
        return [self.cost(STATEMENTS[name].replace("{t}", table)) for name in self.statements]

    def pairs(self, name: str, place: str) -> Iterator[Pair]:
        beside = BESIDES[name]
        small, large = (self.costs(beside, size, place) for size in [beside.small, beside.small * GROWTH])
        for statement, of_small, of_large in zip(self.statements, small, large, strict=True):
            yield Pair(f"{statement} | {name} | {place}", of_small, of_large)


def report(pairs: list[Pair], shown: int) -> int:
    """Prints the worst pairs, and returns the number of those that grow too much."""
    print(f"| statement | beside | where | ratio | µs | at {GROWTH} times the size | bytes | at that size |")
    print("|---" * 8 + "|")
    for pair in sorted(pairs, key=Pair.ratio, reverse=True)[:shown]:
        figures = [pair.small.micros, pair.large.micros, pair.small.sent, pair.large.sent]
        print(f"| {pair.title} | {pair.ratio():.1f} | {' | '.join(f'{figure:,.0f}' for figure in figures)} |")
    return sum(pair.ratio() > RATIO_MAX for pair in pairs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--address", default="127.82.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="each is a replica of all data")
    parser.add_argument("--beside", nargs="+", choices=BESIDES, default=list(BESIDES))
    parser.add_argument("--statement", nargs="+", choices=STATEMENTS, default=list(STATEMENTS))
    parser.add_argument("--place", nargs="+", choices=PLACES, default=PLACES)
    parser.add_argument("--shown", type=int, default=40, help="lines of the result")
    options = parser.parse_args()
    if not options.address.startswith("127."):
        parser.error(f"{options.address} is no loopback address")
    pairs: list[Pair] = []
    for name, place in product(options.beside, options.place):
        if not BESIDES[name].is_stored and place != options.place[0]:
            continue
        # A cluster of its own keeps each case from lying beside the next.
        with ExitStack() as stack:
            nodes = cluster(stack, options, options.nodes, "repair.seal_every=off")
            try:
                pairs += Sweep(nodes, [it for it in STATEMENTS if it in options.statement]).pairs(name, place)
            except Refused as refusal:
                raise SystemExit(f"refused beside {name}: {refusal}") from None
    if cliffs := report(pairs, options.shown):
        raise SystemExit(f"{cliffs} of {len(pairs)} pairs cost over {RATIO_MAX} times as much at the larger size")
    print(f"none of {len(pairs)} pairs costs over {RATIO_MAX} times as much at the larger size")


if __name__ == "__main__":
    main()

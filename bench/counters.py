#!/usr/bin/env python3
"""Compares busy counters with the same ones after ten times the additions (bench/README.md)."""

from __future__ import annotations

import argparse
import itertools
import sys
import time
from pathlib import Path

from indexes import EXECUTE, QUORUM, listed
from nodes import Node

GROWTH_MAX = 1.2
TURNS = 5
# Folds are drawn at random, so the mean size of fewer unread counters is mostly chance.
UNREAD_COUNTERS_MIN = 500


class Counters:
    def __init__(self, node: Node, count: int) -> None:
        self.node, self.cql, self.each = node, node.cql(), 0
        # In 0.3.0 these two made each other grow.
        self.keys = [b"page%d" % it for it in ((82, 818) if count == 2 else range(count))]
        self.cql.query("CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
        self.cql.query("CREATE TABLE a.c (k text PRIMARY KEY, n counter)")

    def run(self, text: str, times: int, ending: bytes = b"") -> None:
        """Sends the statement for all keys in turn, and checks the end of each answer."""
        head = self.cql.prepare(text) + QUORUM + b"\1"
        bodies = itertools.cycle([head + listed([key]) for key in self.keys])
        for answer in self.cql.answers(EXECUTE, itertools.islice(bodies, times * len(self.keys))):
            if not answer.endswith(ending):
                raise ValueError(f"a counter does not show {self.each}")

    def add_up_to(self, each: int) -> float:
        """Returns the microseconds of CPU for an addition, with its share of the folds."""
        times, before = each - self.each, self.cql.cpu()
        self.run("UPDATE a.c SET n = n + 1 WHERE k = ?", times)
        self.each = each
        return (self.cql.cpu() - before) * 1e6 / (times * len(self.keys))

    def read_micros(self, reads: int) -> float:
        times, before = max(1, reads // len(self.keys)), self.cql.cpu()
        self.run("SELECT n FROM a.c WHERE k = ?", times, self.each.to_bytes(8, "big"))
        return (self.cql.cpu() - before) * 1e6 / (times * len(self.keys))

    def read_until_folded(self) -> None:
        folds = -1.0
        while folds != (folds := self.node.metric("kula_counter_folds")):
            time.sleep(1.1)
            self.read_micros(1)
            time.sleep(0.5)

    def bytes_each(self) -> float:
        self.node.task("flush")
        self.node.task("compact")
        return sum(file.stat().st_size for file in self.node.data.glob("shard-*/*-Data.db")) / len(self.keys)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--counters", type=int, default=1_000)
    parser.add_argument("--additions", type=int, default=200, help="to each counter, before the first measurement")
    parser.add_argument("--reads", type=int, default=200_000)
    parser.add_argument("--seal-every", default="off", help="off stands for a node that is down")
    parser.add_argument("--host", default="127.0.79.1")
    given = parser.parse_args()
    settings = [f"repair.seal_every={given.seal_every}", "storage.compression=none", "storage.shards=1"]
    with Node(str(given.binary.resolve()), "n1", given.host, *settings) as node:
        node.start()
        counters, figures = Counters(node, given.counters), []
        for each in (given.additions, 10 * given.additions):
            adding = counters.add_up_to(each)
            unread = counters.bytes_each()
            counters.read_until_folded()
            size = counters.bytes_each()
            # Other work on the machine only adds to a turn.
            micros = min(counters.read_micros(given.reads // TURNS) for _ in range(TURNS))
            print(f"{each} additions each: {unread:.0f} B unread, {size:.0f} B after a read", end="; ")
            print(f"CPU: {micros:.0f} µs a later read, {adding:.0f} µs an addition")
            figures.append((unread, size, micros))
    unread, size, micros = (after / before for before, after in zip(*figures, strict=True))
    print(f"growth: bytes unread {unread:.2f}, bytes after a read {size:.2f}, CPU of a read {micros:.2f}")
    if given.counters < UNREAD_COUNTERS_MIN:
        print(f"the unread bytes of fewer than {UNREAD_COUNTERS_MIN} counters are not judged")
        return int(max(size, micros) > GROWTH_MAX)
    return int(max(unread, size, micros) > GROWTH_MAX)


if __name__ == "__main__":
    sys.exit(main())

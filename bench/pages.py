#!/usr/bin/env python3
"""Counts the instructions that one node spends on a put, two gets and two kinds of pages (bench/README.md)."""

from __future__ import annotations

import argparse
import math
import os

from cliff_cases import FLUSH, KEYSPACE
from cliff_client import CountedNode, Turns
from cliffs import SETTINGS, client_of, started

TABLE = f"{KEYSPACE}.pages"
DELETED, LIVE = 100_000, 1_000
# The cost of a read depends on where its rows lie in their block, so the reads begin at many rows.
STARTS = range(0, LIVE - 50, 19)
SELECT = f"SELECT c, n, v FROM {TABLE} WHERE"
# The statements of each kind, with the requests of one turn. A marker stands for a new number.
WORK = {
    "a put": ([f"INSERT INTO {TABLE} (k, c, n, v) VALUES (?, 0, 1, 'a short text')"], 3_000),
    "a get from the memtable": ([f"{SELECT} k = {-key} AND c = 0" for key in range(1, 101)], 3_000),
    "a get from an SSTable": ([f"{SELECT} k = 1 AND c = {row}" for row in STARTS], 1_000),
    "a slice of 50 rows": ([f"{SELECT} k = 1 AND c >= {row} LIMIT 50" for row in STARTS], 500),
    f"a page behind {DELETED:,} deleted rows": ([f"{SELECT} k = 2 LIMIT 50"], 1),
}


def insert(key: int, row: int) -> str:
    return f"INSERT INTO {TABLE} (k, c, n, v) VALUES ({key}, {row}, {row}, 'text {row}')"


def instructions(binary: str, address: str) -> list[float]:
    """Thousands for each request of `WORK`. The table is filled before the restart, because Callgrind is slow."""
    timeouts = [f"coordinator.{kind}_timeout=60s" for kind in ["read", "write"]]
    node = CountedNode(binary, "n1", address, *SETTINGS, *timeouts, "node.threads=1")
    with node:
        create = f"CREATE TABLE {TABLE} (k int, c int, n int, v text, PRIMARY KEY (k, c))"
        live = [insert(key, first + row) for key, first in [(1, 0), (2, DELETED)] for row in range(LIVE)]
        deleted = [f"DELETE FROM {TABLE} WHERE k = 2 AND c = {row}" for row in range(DELETED)]
        client_of([started(node)]).run([create, *live, *deleted, FLUSH])
        node.restart_counted()
        client = client_of([node])
        turns = ((texts, Turns(requests, seconds=math.inf)) for texts, requests in WORK.values())
        return [client.cost(texts, turn, min(turn.requests, 32)).work for texts, turn in turns]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=os.path.realpath, nargs="+")
    parser.add_argument("--address", default="127.94.1.1", help="on loopback")
    options = parser.parse_args()
    counts = [instructions(binary, options.address) for binary in options.binaries]
    print(f"| thousands of instructions | {' | '.join(map(os.path.basename, options.binaries))} |")
    print("|---" * (1 + len(counts)) + "|")
    for name, *row in zip(WORK, *counts, strict=True):
        print(f"| {name} | {' | '.join(f'{it:,.1f}' for it in row)} |")


if __name__ == "__main__":
    main()

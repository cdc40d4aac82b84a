"""Reads one partition on every access path while batches change it. Each result must be that of a table at rest."""

# The client in protocol.py has no annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from threading import Event
from typing import Any

from indexes import await_build
from protocol import Connection, Server

# Read repair can spread a part of a batch that is under way, in both servers.
DEFINITIONS = (
    "CREATE TABLE moved (k int, c int, v int, n int, padding text, PRIMARY KEY (k, c)) WITH read_repair = 'NONE'",
    "CREATE INDEX moved_v ON moved (v) USING 'sai'",
    "CREATE MATERIALIZED VIEW by_n AS SELECT k, c, n FROM moved"
    " WHERE k IS NOT NULL AND c IS NOT NULL AND n IS NOT NULL PRIMARY KEY (k, n, c) WITH read_repair = 'NONE'",
)
# The rows of each partition in which an amount moves, and the bytes of their padding. In partition 1 a row moves.
# Partition 2 needs several answers of a replica, and partition 5 several reads of the front end.
AMOUNTS = {2: (12, 100_000), 3: (4_500, 200), 4: (20, 0), 5: (50, 100_000)}
PLACES = 20
READS = 100
QUERIES = (
    "SELECT v FROM moved WHERE k = 1 LIMIT 1",
    "SELECT v FROM moved WHERE k = 1 ORDER BY c DESC LIMIT 5",
    "SELECT v FROM moved WHERE k IN (0, 1) PER PARTITION LIMIT 2",
    "SELECT v FROM moved WHERE token(k) >= token(1) AND token(k) <= token(1)",
    "SELECT v FROM moved WHERE v = 7",
    "SELECT v FROM moved WHERE k = 1 AND v = 7",
    "SELECT sum(n), count(padding) FROM moved WHERE k = 2",
    "SELECT sum(n), count(padding) FROM moved WHERE k = 3",
    "SELECT sum(n) FROM moved WHERE k = 3 AND n > -1000000 ALLOW FILTERING",
    "SELECT sum(n), count(padding) FROM moved WHERE token(k) >= token(3) AND token(k) <= token(3)",
    "SELECT sum(n), count(padding) FROM moved WHERE k = 5",
    "SELECT sum(n), count(padding) FROM moved WHERE token(k) >= token(5) AND token(k) <= token(5)",
    "SELECT count(*), sum(n) FROM by_n WHERE k = 4",
)


def answered(server: Connection, text: str, level: str = "ALL") -> Any:
    answer = server.run(text, level=level)
    if answer.error is not None:
        raise RuntimeError(f"{text[:200]}: {answer.message}")
    return answer.rows


def connect(address: Server) -> Connection:
    server = Connection(address)
    answered(server, "USE differential")
    return server


def batch(statements: list[str]) -> str:
    return f"BEGIN BATCH {'; '.join(statements)} APPLY BATCH"


def fill(server: Connection) -> None:
    for text in DEFINITIONS:
        answered(server, text)
    answered(server, "INSERT INTO moved (k, c, v) VALUES (1, 0, 7)")
    for key, (rows, padding) in AMOUNTS.items():
        insert = f"INSERT INTO moved (k, c, n, padding) VALUES ({key}, %d, 0, '{'x' * padding}')"
        for first in range(0, rows, PLACES):
            answered(server, batch([insert % row for row in range(first, min(first + PLACES, rows))]))


def write(address: Server, is_over: Event) -> None:
    server = connect(address)
    for turn in count(1):
        old, new = (turn - 1) * 7 % PLACES, turn * 7 % PLACES
        delete = f"DELETE FROM moved WHERE k = 1 AND c = {old}"
        answered(server, batch([delete, f"INSERT INTO moved (k, c, v) VALUES (1, {new}, 7)"]))
        for key, (rows, _) in AMOUNTS.items():
            update = f"UPDATE moved SET n = %d WHERE k = {key} AND c = %d"
            answered(server, batch([update % (turn, 0), update % (-turn, rows - 1)]))
        if is_over.is_set():
            return


def wrong_reads(address: Server, is_cassandra: bool) -> Counter[str]:
    """For each query and level, the number of results that differ from the one without a writer."""
    server, is_over, wrong = connect(address), Event(), Counter[str]()
    fill(server)
    if is_cassandra:
        await_build(server, DEFINITIONS[1])
    at_rest = {text: answered(server, text) for text in QUERIES}
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write, address, is_over)
        try:
            for text, level in ((text, level) for text in QUERIES for level in ("ONE", "QUORUM")):
                wrong[f"{text} at {level}"] = sum(answered(server, text, level) != at_rest[text] for _ in range(READS))
        finally:
            is_over.set()
        writer.result()
    return wrong


def run(kula: Server, cassandra: Server) -> Counter[str]:
    """A wrong result of Kula is a difference even where Cassandra has one too."""
    of_kula, of_cassandra, tally = wrong_reads(kula, False), wrong_reads(cassandra, True), Counter[str]()
    for query, wrong in of_kula.items():
        if wrong or of_cassandra[query]:
            print(f"{query}: wrong in {wrong} of {READS} reads of Kula, and in {of_cassandra[query]} of Cassandra")
        tally.update({"DIFFERENT": wrong, "same": READS - wrong})
    return +tally

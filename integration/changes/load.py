"""The tables and their writers.

Writes move on to new partitions all the time, so that a later write seldom hides one that a consumer has missed.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import random
import threading
import time
from collections import Counter

from cassandra import ConsistencyLevel, CoordinationFailure, OperationTimedOut, Timeout, Unavailable
from cassandra.cluster import NoHostAvailable, Session
from cassandra.connection import ConnectionException
from cassandra.protocol import ErrorMessage
from cassandra.query import SimpleStatement

MIRRORED, REPLAYED = "shop.mirrored", "shop.replayed"
DAY_SECONDS = 86_400
WRITES_OF_A_PARTITION = 25
PAUSE_SECONDS = 0.03
KINDS = {
    "insert": 30, "update": 10, "elements": 15, "static": 5, "condition": 12, "batch": 4,
    "delete cell": 6, "delete row": 5, "delete range": 5, "delete partition": 1,
}  # fmt: skip
OUTAGES = (
    CoordinationFailure, OperationTimedOut, Timeout, Unavailable, NoHostAvailable, ConnectionException, ErrorMessage,
)  # fmt: skip


def definition(table: str) -> str:
    # CQL cannot write a list's element at a given timeuuid, so the replayed table has no list.
    steps = "steps list<int>, " if table == MIRRORED else ""
    return (
        f"CREATE TABLE {table} (id int, day int, item text, city text static, note text, amount int, tags set<text>, "
        f"prices map<text, int>, {steps}PRIMARY KEY (id, day, item)) WITH CLUSTERING ORDER BY (day ASC, item DESC)"
    )


class Writer(threading.Thread):
    """Writes to one table at QUORUM, one statement after the other, until `stop`."""

    def __init__(self, session: Session, table: str, seed: int) -> None:
        super().__init__(daemon=True)
        self.session, self.table, self.dice = session, table, random.Random(f"{seed} {table}")
        self.acknowledged: Counter[str] = Counter()
        self.sent = self.failed = 0
        self.timestamps: set[int] = set()
        self.stopping = threading.Event()

    def run(self) -> None:
        while not self.stopping.wait(PAUSE_SECONDS):
            self.write()

    def stop(self) -> None:
        assert self.is_alive(), f"the writer of {self.table} has failed"
        self.stopping.set()
        self.join()

    def write(self) -> None:
        [kind] = self.dice.choices(list(KINDS), list(KINDS.values()))
        is_old = kind != "condition" and self.dice.random() < 0.2
        statement = self.statement(kind, self.timestamp(is_old))
        self.sent += 1
        try:
            answer = self.session.execute(SimpleStatement(statement, consistency_level=ConsistencyLevel.QUORUM))
        except OUTAGES:
            self.failed += 1
            return
        if kind != "condition" or answer.was_applied:
            self.acknowledged.update([kind, "old timestamp"] if is_old else [kind])

    def timestamp(self, is_old: bool) -> int:
        """A timestamp that no other write has. An old one is up to a day old, which is within the tombstones' grace."""
        age = DAY_SECONDS ** self.dice.random() if is_old else 0
        # Replacing a collection also uses the microsecond before.
        timestamp = int((time.time() - age) * 1e6) // 2 * 2
        while timestamp in self.timestamps:
            timestamp += 2
        self.timestamps.add(timestamp)
        return timestamp

    def statement(self, kind: str, timestamp: int) -> str:
        dice, table, number = self.dice, self.table, self.sent
        newest = number // WRITES_OF_A_PARTITION
        key = dice.randint(0, newest) if dice.random() < 0.1 else newest + dice.randrange(3)
        day, item, word = dice.randrange(4), dice.choice("abc"), dice.choice("uvwxyz")
        partition = f"WHERE id = {key}"
        row = f"{partition} AND day = {day} AND item = '{item}'"
        at = f"USING TIMESTAMP {timestamp}"
        using = at + dice.choice(["", "", f" AND TTL {DAY_SECONDS * dice.randint(1, 9)}"])
        insert = (
            f"INSERT INTO {table} (id, day, item, note, tags, prices) "
            f"VALUES ({key}, {day}, '{item}', 'note {number}', {{'{word}', 'new'}}, {{'{word}': {number}}})"
        )
        elements = [
            f"tags = tags + {{'{word}'}}", "tags = tags - {'new'}", f"tags = {{'{word}'}}",
            f"prices['{word}'] = {number}", f"prices = prices - {{'{word}', 'u', 'v'}}",
        ]  # fmt: skip
        if table == MIRRORED:
            elements += [f"steps = steps + [{number}]", f"steps = [{number}] + steps", f"steps = [{number}, 0]"]
        above, below = dice.choice([">", ">="]), dice.choice(["<", "<="])
        ranges = [
            f"day = {day}", f"day {above} {day}", f"day {below} {day}", f"day {above} {day} AND day {below} {day + 2}",
            f"day = {day} AND item {above} '{item}'", f"day = {day} AND item {below} '{item}'",
        ]  # fmt: skip
        forms = {
            "insert": [f"{insert} {using}"],
            "update": [f"UPDATE {table} {using} SET amount = {number} {row}"],
            "elements": [f"UPDATE {table} {using} SET {change} {row}" for change in elements],
            "static": [f"UPDATE {table} {using} SET city = 'city {number}' {partition}"],
            "condition": [
                f"{insert} IF NOT EXISTS",
                f"UPDATE {table} SET note = 'won {number}' {row} IF amount = null",
                f"DELETE FROM {table} {row} IF EXISTS",
            ],
            "batch": [
                f"BEGIN BATCH {at} {insert}; UPDATE {table} SET city = '{word}' WHERE id = {key + 1}; APPLY BATCH"
            ],
            "delete cell": [f"DELETE {cell} FROM {table} {at} {row}" for cell in ("note", "tags", f"prices['{word}']")]
            + [f"DELETE city FROM {table} {at} {partition}"],
            "delete row": [f"DELETE FROM {table} {at} {row}"],
            "delete range": [f"DELETE FROM {table} {at} {partition} AND {span}" for span in ranges],
            "delete partition": [f"DELETE FROM {table} {at} {partition}"],
        }
        return dice.choice(forms[kind])

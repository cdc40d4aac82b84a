"""replay.py TABLE STATE CASSANDRA NODE..: applies the `writes` form of a feed to the table of that name in Cassandra.

The file STATE gets each mark once Cassandra has acknowledged the writes before it. Writes that repeat after a kill
do no harm, because they keep their timestamps. Values go to the driver as they are, which suits texts and integers.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import json
import math
import sys
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, Optional

from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, Session
from kula import Event, Kula

# A relation such as "day > %s", with its value.
Term = tuple[str, Any]


class Bound(NamedTuple):
    values: list[Any]
    is_inclusive: bool

    def rest(self) -> "Bound":
        return Bound(self.values[1:], self.is_inclusive)


OPEN = Bound([], True)


def connect(address: str) -> Session:
    login = PlainTextAuthProvider("cassandra", "cassandra")
    session = Cluster([address], protocol_version=4, auth_provider=login, monitor_reporting_enabled=False).connect()
    session.default_timeout = 60
    return session


def seconds(moment: str) -> float:
    return datetime.fromisoformat(moment.replace("Z", "+00:00")).timestamp()


def slices(columns: list[dict[str, str]], start: Bound, end: Bound) -> Iterator[list[Term]]:
    """The WHERE clauses that together cover a range. CQL allows an inequality only on the last column of each."""
    if any(not bound.values and not bound.is_inclusive for bound in (start, end)):
        return
    if not start.values and not end.values:
        yield []
        return
    name, others = columns[0]["name"], columns[1:]

    def within(value: Any, start: Bound, end: Bound) -> Iterator[list[Term]]:
        return ([(f"{name} = %s", value), *terms] for terms in slices(others, start, end))

    if start.values[:1] == end.values[:1]:
        yield from within(start.values[0], start.rest(), end.rest())
        return
    after, before = "><" if columns[0]["order"] == "asc" else "<>"
    between = []
    if start.values:
        yield from within(start.values[0], start.rest(), OPEN)
        between.append((f"{name} {after} %s", start.values[0]))
    if end.values:
        yield from within(end.values[0], OPEN, end.rest())
        between.append((f"{name} {before} %s", end.values[0]))
    yield between


class Statements:
    """Turns changes into CQL for one definition of a table."""

    def __init__(self, schema: Event) -> None:
        self.table = f"{schema['keyspace']}.{schema['table']}"
        self.types = {column["name"]: column["type"] for column in schema["columns"]}
        self.clustering = [column for column in schema["columns"] if column["kind"] == "clustering"]

    def of(self, key: dict[str, Any], change: dict[str, Any]) -> Iterator[tuple[str, list[Any]]]:
        key = key | change.get("clustering", {})
        where = [(f"{name} = %s", value) for name, value in key.items()]
        action, using = change["do"], f"USING TIMESTAMP {change['timestamp']}"
        if "expires" in change:
            using += f" AND TTL {max(1, math.ceil(seconds(change['expires']) - time.time()))}"
        if action == "insert":
            marks = ", ".join(["%s"] * len(key))
            yield f"INSERT INTO {self.table} ({', '.join(key)}) VALUES ({marks}) {using}", list(key.values())
        elif action == "set":
            assignment, values = self.assignment(change)
            yield restricted(f"UPDATE {self.table} {using} SET {assignment}", values, where)
        elif action == "delete" and "element" in change:
            yield restricted(f"DELETE {change['column']}[%s] FROM {self.table} {using}", [change["element"]], where)
        elif action in ("delete", "delete_row", "delete_partition"):
            yield restricted(f"DELETE {change.get('column', '')} FROM {self.table} {using}", [], where)
        elif action == "delete_range":
            for terms in slices(self.clustering, self.bound(change.get("from")), self.bound(change.get("to"))):
                yield restricted(f"DELETE FROM {self.table} {using}", [], where + terms)
        else:
            raise ValueError(f"a change that the docs do not list: {change}")

    def assignment(self, change: dict[str, Any]) -> tuple[str, list[Any]]:
        column = change["column"]
        if "element" not in change:
            return f"{column} = %s", [change["value"]]
        if self.types[column].startswith("set<"):
            return f"{column} = {column} + {{%s}}", [change["element"]]
        return f"{column}[%s] = %s", [change["element"], change["value"]]

    def bound(self, bound: Optional[dict[str, Any]]) -> Bound:
        if bound is None:
            return OPEN
        named = bound["clustering"]
        return Bound([named[column["name"]] for column in self.clustering[: len(named)]], bound["inclusive"])


def restricted(statement: str, values: list[Any], where: list[Term]) -> tuple[str, list[Any]]:
    return f"{statement} WHERE {' AND '.join(term for term, _ in where)}", values + [value for _, value in where]


def main() -> None:
    table, state, session = sys.argv[1], Path(sys.argv[2]), connect(sys.argv[3])
    cursor = json.loads(state.read_text())["cursor"] if state.exists() else None
    for event in Kula(*sys.argv[4:]).changes(table, cursor=cursor, snapshot=True, writes=True):
        if event["op"] == "schema":
            statements = Statements(event)
        elif event["op"] in ("reset", "truncate"):
            session.execute(f"TRUNCATE {table}")
        elif event["op"] == "write":
            replayed = [each for change in event["changes"] for each in statements.of(event["key"], change)]
            for answer in [session.execute_async(*each) for each in replayed]:
                answer.result()
        elif event["op"] == "mark":
            new = state.with_suffix(".new")
            new.write_text(json.dumps(event))
            new.replace(state)


if __name__ == "__main__":
    main()

"""Keeps a SQLite file equal to a table of Kula (docs/tutorial/mirror.md).

    python3 mirror.py shop.orders orders.db http://127.0.0.1:7080 http://127.0.0.2:7080

The events before a mark and the mark's cursor are one transaction, so the program may be killed at any time.
Rows are JSON. The views `live_rows` and `live_statics` leave out those whose TTLs have all ended.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import json
import sqlite3
import sys
from typing import Any, Optional

from kula import Event, Gap, Kula, KulaError

TABLES = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS feed (id PRIMARY KEY, cursor, complete_until, columns);
CREATE TABLE IF NOT EXISTS rows (key, position, data, expires, PRIMARY KEY (key, position));
CREATE TABLE IF NOT EXISTS statics (key PRIMARY KEY, data, expires);
CREATE VIEW IF NOT EXISTS live_rows AS SELECT * FROM rows WHERE expires IS NULL OR julianday(expires) > julianday();
CREATE VIEW IF NOT EXISTS live_statics AS
    SELECT * FROM statics WHERE expires IS NULL OR julianday(expires) > julianday();
INSERT OR IGNORE INTO feed VALUES (1, NULL, NULL, '[]');
"""


class Mirror:
    def __init__(self, path: str) -> None:
        self.db = sqlite3.connect(path)
        self.db.executescript(TABLES)
        self.partition_key: list[str] = []
        self.is_replacing = False

    def follow(self, kula: Kula, table: str, once: bool) -> None:
        cursor: Optional[str] = self.db.execute("SELECT cursor FROM feed").fetchone()[0]
        while True:
            try:
                for event in kula.changes(table, cursor=cursor, snapshot=True, once=once):
                    self.apply(event)
                return
            except Gap as gap:
                print(f"{gap}; the mirror begins again", file=sys.stderr)
                cursor = None

    def apply(self, event: Event) -> None:
        """Applies an event. The first statement after a commit begins the next transaction."""
        op, sql = event["op"], self.db.execute
        if op == "upsert":
            row = self.key(event), event.get("position", ""), json.dumps(event["row"]), event.get("expires")
            sql("REPLACE INTO rows VALUES (?, ?, ?, ?)", row)
        elif op == "delete":
            sql("DELETE FROM rows WHERE key = ? AND position = ?", (self.key(event), event.get("position", "")))
        elif op == "static" and event["row"] == event["key"]:
            sql("DELETE FROM statics WHERE key = ?", (self.key(event),))
        elif op == "static":
            statics = self.key(event), json.dumps(event["row"]), event.get("expires")
            sql("REPLACE INTO statics VALUES (?, ?, ?)", statics)
        elif op == "replace":
            self.is_replacing = True
            start, end = event.get("from", {}).get("position", ""), event.get("to", {}).get("position")
            span = {"key": self.key(event), "start": start, "end": end}
            sql("DELETE FROM rows WHERE key = :key AND position >= :start AND (:end IS NULL OR position < :end)", span)
        elif op == "replaced":
            self.is_replacing = False
        elif op in ("reset", "truncate", "drop"):
            sql("DELETE FROM rows")
            sql("DELETE FROM statics")
            sql("UPDATE feed SET cursor = NULL, complete_until = NULL")
        elif op == "schema":
            if self.is_replacing:
                # The stream broke off, and resumes from the last mark. Readers must not see half a replacement.
                self.db.rollback()
                self.is_replacing = False
            self.take_columns(event["columns"])
        elif op == "mark":
            mark = event["cursor"], event["complete_until"]
            sql("UPDATE feed SET cursor = ?, complete_until = coalesce(?, complete_until)", mark)
        if op in ("mark", "drop"):
            self.db.commit()

    def key(self, event: Event) -> str:
        """The values of an event's partition key."""
        return json.dumps([event["key"][name] for name in self.partition_key])

    def take_columns(self, columns: list[dict[str, str]]) -> None:
        """Removes the values of dropped columns, and follows renamed ones."""
        before = names_by_id(json.loads(self.db.execute("SELECT columns FROM feed").fetchone()[0]))
        after = names_by_id(columns)
        if not before.items() <= after.items():
            kept = {name: after[column] for column, name in before.items() if column in after}

            def converted(data: str) -> str:
                return json.dumps({kept[name]: value for name, value in json.loads(data).items() if name in kept})

            self.db.create_function("converted", 1, converted)
            self.db.execute("UPDATE rows SET data = converted(data)")
            self.db.execute("UPDATE statics SET data = converted(data)")
        self.partition_key = [column["name"] for column in columns if column["kind"] == "partition_key"]
        self.db.execute("UPDATE feed SET columns = ?", (json.dumps(columns),))


def names_by_id(columns: list[dict[str, str]]) -> dict[Any, str]:
    """The columns of the primary key have no id, but they keep their places."""
    return {column.get("id", place): column["name"] for place, column in enumerate(columns)}


def main() -> None:
    parser = argparse.ArgumentParser(description="Keeps a SQLite file equal to a table of Kula.")
    parser.add_argument("table", help="KEYSPACE.TABLE, with cdc = true")
    parser.add_argument("file", help="the SQLite file")
    parser.add_argument("nodes", nargs="+", help="URLs of some nodes")
    parser.add_argument("--once", action="store_true", help="end when the file has caught up")
    options = parser.parse_args()
    try:
        Mirror(options.file).follow(Kula(*options.nodes), options.table, options.once)
    except (KulaError, ValueError, sqlite3.Error) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()

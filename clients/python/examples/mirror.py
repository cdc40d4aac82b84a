"""Keeps a SQLite file equal to a table of Kula (docs/develop/tutorial-mirror.md).

    python3 mirror.py shop.orders orders.db http://127.0.0.1:7080 http://127.0.0.2:7080

The events before a mark and the mark's cursor are one transaction, so the program may be killed at any time.
Rows are JSON. The views `live_rows` and `live_statics` show them without the values whose TTLs have ended.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import json
import re
import sqlite3
import sys
from collections.abc import Iterator
from typing import Any, Optional

from kula import Event, Gap, Kula, KulaError

TABLES = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS feed (id PRIMARY KEY, cursor, complete_until, columns);
CREATE TABLE IF NOT EXISTS rows (key, position, data, expires, PRIMARY KEY (key, position));
CREATE TABLE IF NOT EXISTS statics (key PRIMARY KEY, data, expires);
INSERT OR IGNORE INTO feed (id, columns) VALUES (1, '[]');
"""
# These additions also bring the file of an earlier release up to date.
ADDITIONS = """
ALTER TABLE {0} ADD times;
ALTER TABLE {0} ADD pieces;
DROP VIEW IF EXISTS live_{0};
CREATE VIEW live_{0} AS
    SELECT {1}, coalesce((
        SELECT group_concat(json_extract(value, '$[0]'), '') FROM json_each(pieces)
        WHERE julianday(json_extract(value, '$[1]')) <= julianday()
            AND julianday() < julianday(json_extract(value, '$[2]'))
    ), data) AS data, expires
    FROM {0} WHERE expires IS NULL OR julianday(expires) > julianday();
"""
KEYS = {"rows": "key, position", "statics": "key"}
TIMES = ("expiries", "element_expiries", "marker", "marker_expires", "siblings")
ALWAYS, NEVER = "0001-01-01", "9999-01-01"
RESERVED_WORDS = """
add allow alter and apply asc authorize batch begin by columnfamily create default delete desc describe drop entries
execute false from full grant if in index infinity insert into is keyspace limit materialized mbean mbeans modify nan
norecursive not null of on or order primary rename replace revoke schema select set table to token true truncate
unlogged unset update use using view where with
"""

Piece = tuple[str, str, str]  # a part of a row's JSON, and the times from and until which it shows
Type = tuple[str, list[Any]]  # a type's name, and the types between its angle brackets
Types = dict[str, list[dict[str, str]]]  # the fields of each user-defined type


class Mirror:
    def __init__(self, path: str) -> None:
        self.db = sqlite3.connect(path)
        self.db.executescript(TABLES)
        if not self.db.execute("SELECT 1 FROM pragma_table_info('feed') WHERE name = 'types'").fetchone():
            additions = "".join(ADDITIONS.format(*table) for table in KEYS.items())
            self.db.executescript(f"BEGIN; ALTER TABLE feed ADD types; {additions} COMMIT;")
        self.columns: dict[str, dict[str, str]] = {}
        self.partition_key: list[str] = []
        self.is_replacing = False
        self.skipped = 0

    def follow(self, kula: Kula, table: str, once: bool, skip: bool = False) -> None:
        cursor: Optional[str] = self.db.execute("SELECT cursor FROM feed").fetchone()[0]
        while True:
            try:
                for event in kula.changes(table, cursor=cursor, snapshot=True, once=once, skip_unreadable=skip):
                    self.apply(event)
                return
            except Gap as gap:
                print(f"{gap}; the mirror begins again", file=sys.stderr)
                cursor = None

    def apply(self, event: Event) -> None:
        """Applies an event. The first statement after a commit begins the next transaction."""
        op, sql = event["op"], self.db.execute
        if op == "upsert":
            self.store("rows", event)
        elif op == "delete":
            sql("DELETE FROM rows WHERE key = ? AND position = ?", (self.key(event), event.get("position", "")))
        elif op == "static" and event["row"] == event["key"]:
            sql("DELETE FROM statics WHERE key = ?", (self.key(event),))
        elif op == "static":
            self.store("statics", event)
        elif op == "unreadable":
            self.skipped += 1
            print(f"warning: the copy may be wrong here: {json.dumps(event)}", file=sys.stderr)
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
            self.take_schema(event["columns"], event.get("types", {}))
        elif op == "mark":
            mark = event["cursor"], event["complete_until"]
            sql("UPDATE feed SET cursor = ?, complete_until = coalesce(?, complete_until)", mark)
        if op in ("mark", "drop"):
            self.db.commit()

    def key(self, event: Event) -> str:
        """The values of an event's partition key."""
        return json.dumps([event["key"][name] for name in self.partition_key], sort_keys=True)

    def store(self, table: str, event: Event) -> None:
        """Stores a row. No event tells the end of a TTL, so a row that loses values over time is kept in pieces too."""
        times, expires = {name: event[name] for name in TIMES if name in event}, event.get("expires")
        ends = [*event.get("expiries", {}).values(), *(sibling.get("expires") for sibling in event.get("siblings", []))]
        pieces = json.dumps(self.pieces(event)) if any(end != expires for end in ends) else None
        values = [self.key(event), event.get("position", "")] if table == "rows" else [self.key(event)]
        values += [json.dumps(event["row"]), expires, json.dumps(times), pieces]
        self.db.execute(f"REPLACE INTO {table} VALUES ({', '.join('?' * len(values))})", values)

    def pieces(self, event: Event) -> list[Piece]:
        if "siblings" in event:
            return list(sibling_pieces(event))
        return joined("{}", [named(name, self.column_pieces(event, name)) for name in event["row"]])

    def column_pieces(self, event: Event, name: str) -> list[Piece]:
        value, ends = event["row"][name], event.get("element_expiries", {}).get(name)
        if ends is None:
            return until(value, event.get("expiries", {}).get(name))
        if isinstance(value, list):
            return joined("[]", list(map(until, value, ends)))
        if self.columns[name]["type"].startswith("map<"):
            return joined("{}", [named(key, until(value[key], ends.get(key))) for key in value])
        # An expired field is null for as long as any other has a value.
        ends = {field: ALWAYS if value[field] is None else ends.get(field, NEVER) for field in value}
        last = max(ends.values())
        return joined("{}", [named(it, [*until(value[it], end), ("null", end, last)]) for it, end in ends.items()])

    def take_schema(self, columns: list[dict[str, str]], types: Types) -> None:
        """Removes the values of dropped columns, and follows renamed columns and fields."""
        sql = self.db.execute
        stored = sql("SELECT columns, coalesce(types, 'null') FROM feed").fetchone()
        before, after, old_types = names_by_id(json.loads(stored[0])), names_by_id(columns), json.loads(stored[1])
        sql("UPDATE feed SET columns = ?, types = ?", (json.dumps(columns), json.dumps(types)))
        self.columns = {column["name"]: column for column in columns}
        self.partition_key = [column["name"] for column in columns if column["kind"] == "partition_key"]
        if before.items() <= after.items() and old_types == types:
            return
        kept = {name: after[column] for column, name in before.items() if column in after}
        fields = Fields(old_types or types, types)
        for table, position in [("rows", "position"), ("statics", "''")]:
            # Keys can change, so the rows are stored anew.
            sql(f"CREATE TEMP TABLE old AS SELECT {position}, data, expires, coalesce(times, '{{}}') FROM {table}")
            sql(f"DELETE FROM {table}")
            for place, data, expires, times in sql("SELECT * FROM old"):
                event = {"position": place, "row": json.loads(data), "expires": expires, **json.loads(times)}
                self.store_converted(table, event, kept, fields)
            sql("DROP TABLE old")

    def store_converted(self, table: str, event: Event, kept: dict[str, str], fields: "Fields") -> None:
        has_lost_columns = not event["row"].keys() <= kept.keys()
        for member in ("row", "expiries", "element_expiries"):
            event[member] = {kept[name]: value for name, value in event.get(member, {}).items() if name in kept}
        row, elements = event["row"], event["element_expiries"]
        for name in row:
            kind = parsed(self.columns[name]["type"])
            row[name] = fields.value(kind, row[name])
            if isinstance(elements.get(name), dict):
                elements[name] = {fields.member(kind, key): end for key, end in elements[name].items()}
        event["key"] = {name: row[name] for name in row if "id" not in self.columns[name]}
        if has_lost_columns and (table == "statics" or "marker" in event):
            # The dropped columns may have been all that kept the row alive.
            ends = [end_of(self.column_pieces(event, name)) for name in row if name not in event["key"]]
            last = max([*ends, event.get("marker_expires", NEVER) if event.get("marker") else ALWAYS])
            if last == ALWAYS:
                return
            if last != NEVER:
                event["expires"] = last
        self.store(table, event)


def until(value: Any, end: Optional[str]) -> list[Piece]:
    return [(json.dumps(value), ALWAYS, end or NEVER)]


def end_of(pieces: list[Piece]) -> str:
    return max(end for _, _, end in pieces)


def named(name: str, pieces: list[Piece]) -> list[Piece]:
    return [(json.dumps(name) + ": ", ALWAYS, end_of(pieces)), *pieces]


def joined(brackets: str, parts: list[list[Piece]]) -> list[Piece]:
    """A JSON array or object. A comma lasts as long as the part after it and any part before it."""
    pieces, last = [], ALWAYS
    for part in parts:
        pieces += [(", ", ALWAYS, min(last, end_of(part))), *part]
        last = max(last, end_of(part))
    return [(brackets[0], ALWAYS, last), *pieces, (brackets[1], ALWAYS, last)]


def sibling_pieces(event: Event) -> Iterator[Piece]:
    """A key of a bucket shows its newest value that has not expired."""
    since = ALWAYS
    for sibling in sorted(reversed(event["siblings"]), key=lambda sibling: -sibling["timestamp"]):
        row = event["key"] | {name: sibling[name] for name in ("value", "content_type") if name in sibling}
        yield json.dumps(row), since, sibling.get("expires", NEVER)
        since = max(since, sibling.get("expires", NEVER))


def parsed(text: str) -> Type:
    """The type that a text such as `map<int, frozen<address>>` names, without `frozen`."""
    levels: list[list[Type]] = [[]]
    for word in re.findall(r'(?:"[^"]*")+|\w+|[<>]', text):
        if word == "<":
            levels.append(levels[-1][-1][1])
        elif word != ">":
            levels[-1].append((word[1:-1].replace('""', '"') if word[0] == '"' else word, []))
        elif levels.pop() and levels[-1][-1][0] == "frozen":
            levels[-1][-1] = levels[-1][-1][1][0]
    return levels[0][0]


class Fields:
    """Gives stored values the present fields of their types. A renamed field keeps its place in its type."""

    def __init__(self, before: Types, after: Types) -> None:
        self.types = {name: {it["name"]: parsed(it["type"]) for it in fields} for name, fields in after.items()}
        self.places = {name: {it["name"]: at for at, it in enumerate(fields)} for name, fields in before.items()}

    def value(self, kind: Type, value: Any) -> Any:
        name, inner = kind
        if isinstance(value, list) and inner:
            return [self.value(inner[at if name == "tuple" else 0], part) for at, part in enumerate(value)]
        if isinstance(value, dict) and inner:
            return {self.member(kind, key): self.value(inner[-1], part) for key, part in value.items()}
        if isinstance(value, dict) and name in self.types:
            parts = {self.member(kind, field): part for field, part in value.items()}
            return {field: self.value(of, parts.get(field)) for field, of in self.types[name].items()}
        return value

    def member(self, kind: Type, member: str) -> str:
        """The present name of a field, or the present text of a map's key."""
        name, inner = kind
        if not inner:
            if member not in self.places[name]:
                raise ValueError(f"the file has an unknown field {member} of {name}; delete it for a new snapshot")
            return list(self.types[name])[self.places[name][member]]
        if not inner[0][1] and inner[0][0] not in self.types:
            return member
        return self.literal(inner[0], re.findall(r"""(?:'[^']*')+|(?:"[^"]*")+|[\w.+-]+|\S""", member)[::-1])

    def literal(self, kind: Type, words: list[str]) -> str:
        """Takes a CQL literal from the end of `words`, as which a map shows a key that has parts."""
        (name, inner), first = kind, words.pop()
        if first not in ("{", "[", "("):
            return first
        fields, parts = list(self.types.get(name, {}).items()), list[str]()
        while words[-1] not in ("}", "]", ")"):
            if parts:
                words.pop()
            if fields:
                del words[-2:]
                parts.append(self.literal(fields[len(parts)][1], words))
            elif name == "map":
                parts.append(f"{self.literal(inner[0], words)}{words.pop()} {self.literal(inner[1], words)}")
            else:
                parts.append(self.literal(inner[len(parts) if name == "tuple" else 0], words))
        if fields:
            parts += ["null"] * (len(fields) - len(parts))
            parts = [f"{quoted(field)}: {parts[at]}" for at, (field, _) in enumerate(fields)]
        return first + ", ".join(parts) + words.pop()


def quoted(name: str) -> str:
    is_plain = re.fullmatch("[a-z][a-z0-9_]*", name) and name not in RESERVED_WORDS.split()
    return name if is_plain else '"' + name.replace('"', '""') + '"'


def names_by_id(columns: list[dict[str, str]]) -> dict[Any, str]:
    """The columns of the primary key have no id, but they keep their places."""
    return {column.get("id", place): column["name"] for place, column in enumerate(columns)}


def main() -> None:
    parser = argparse.ArgumentParser(description="Keeps a SQLite file equal to a table of Kula.")
    parser.add_argument("table", help="KEYSPACE.TABLE, with cdc = true")
    parser.add_argument("file", help="the SQLite file")
    parser.add_argument("nodes", nargs="+", help="URLs of some nodes")
    parser.add_argument("--once", action="store_true", help="end when the file has caught up")
    parser.add_argument("--skip-unreadable", action="store_true", help="go on past rows that the feed cannot show")
    options = parser.parse_args()
    try:
        mirror = Mirror(options.file)
        mirror.follow(Kula(*options.nodes), options.table, options.once, options.skip_unreadable)
        if mirror.skipped:
            sys.exit(f"error: rows were skipped; unreadable events: {mirror.skipped}")
    except (KulaError, ValueError, sqlite3.Error) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()

"""Each kind of term in each place that takes one, in each form of statement."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from typing import Any

from protocol import LEVELS, UNSET
from statements import Statement
from topic import Table, Topic, Trial

ONE = (1).to_bytes(4, "big")
# The same as a part of a value, behind its length.
PART = (4).to_bytes(4, "big") + ONE


@dataclass(frozen=True)
class Sample:
    literal: str
    encoded: bytes
    json: str


SAMPLES = {
    "int": Sample("1", ONE, "1"),
    "bigint": Sample("7", (7).to_bytes(8, "big"), "7"),
    "text": Sample("'a'", b"a", '"a"'),
    "list<int>": Sample("[1]", ONE + PART, "[1]"),
    "set<int>": Sample("{1}", ONE + PART, "[1]"),
    "map<int, int>": Sample("{1: 1}", ONE + PART + PART, '{"1": 1}'),
    "pair": Sample("{x: 1, y: 'a'}", PART + ONE + b"a", '{"x": 1, "y": "a"}'),
    "tuple<int, int>": Sample("(1, 1)", PART + PART, "[1, 1]"),
    "vector<int, 2>": Sample("[1, 1]", ONE + ONE, "[1, 1]"),
}
DEFINITIONS = (
    "CREATE TABLE @ (k int, p int, c int, d int, z int static, v int, b bigint, t text, l list<int>, s set<int>,"
    " m map<int, int>, u pair, e tuple<int, int>, w vector<int, 2>, f frozen<map<int, int>>,"
    " PRIMARY KEY ((k, p), c, d))",
    "CREATE TABLE @_counts (k int PRIMARY KEY, n counter)",
)
ROW = (
    "INSERT INTO {table} (k, p, c, d, z, v, b, t, l, s, m, u, e, w, f) VALUES ({key}, 1, 1, 1, 1, 1, 7, 'a', [1, 2],"
    " {{1, 2}}, {{1: 1, 2: 2}}, {{x: 1, y: 'a'}}, (1, 1), [1, 1], {{1: 1}}) USING TIMESTAMP 1"
)
# In a place, `@` stands for the term, `#` for the table, and `§` for a key that no other trial has.
PARTITION, KEY = "k = § AND p = 1", "k = § AND p = 1 AND c = 1 AND d = 1"
WHOLE = dict(zip(SAMPLES, "vbtlsmuew"))
ASSIGNMENTS = {
    "int": "z = @ | l = [@, 3] | l = l + [@] | l = [@] + l | l = l - [@] | l[@] = 5 | l[0] = @ | s = s + {@}"
    " | s = s - {@} | m = {@: 5} | m = m + {5: @} | m = m - {@} | m[@] = 5 | m[2] = @ | u = {x: @} | u.x = @"
    " | e = (@, 5) | w = [@, 5] | f = {5: @} | v = v + @ | v += @",
    "text": "t = t + @",
    "list<int>": "l = l + @ | l = @ + l | l = l - @",
    "set<int>": "s = s + @ | s -= @ | m = m - @",
    "map<int, int>": "m = m + @ | f = @",
}
KEYS = (
    "k = § AND p = @ AND c = 1 AND d = 1 | k = § AND p IN (@) AND c = 1 AND d = 1 | k = § AND p = 1 AND c = @ AND d = 1"
    " | k = § AND p = 1 AND c = 1 AND d IN (@, 2)"
)
RANGES = "c >= @ | c = 1 AND d < @ | (c, d) >= (1, @) | (c, d) = (@, 1) | (c, d) IN ((1, @))"
COMPARISONS = {
    "int": "z = @ | v IN (@, 5) | v >= @ | v != @ | l[@] = 2 | l[0] = @ | m[@] = 1 | m[1] IN (@) | u.x = @"
    " | l CONTAINS @ | m CONTAINS KEY @ | l = [@, 2] | f[@] = 1",
    "list<int>": "v IN @ | l > @ | l IN (@) | l[0] IN @",
    "map<int, int>": "f = @",
    "pair": "u > @",
}
FILTERS = {
    "int": "z = @ | v > @ | v IN (@, 5) | d = @ | l CONTAINS @ | m CONTAINS KEY @ | m[@] = 1 | m[1] = @ | e = (@, 1)",
    "list<int>": "v IN @ | c IN @",
    "tuple<int, int>": "(c, d) >= @ | (c, d) IN (@)",
    "map<int, int>": "f = @",
}
SELECTORS = {"int": "v + @ | abs(@) | m[@] | s[@..] | s[..@] | [@, v] | (v, @) | token(k, @) | max(@)"}


def split(places: dict[str, str], of_whole: str) -> Iterator[tuple[str, str]]:
    """Pairs of a type and a place. `of_whole` is the place for the column of each type."""
    yield from ((kind, of_whole.format(column)) for kind, column in WHOLE.items())
    yield from ((kind, place) for kind, text in places.items() for place in text.split(" | "))


def writes() -> Iterator[tuple[str, str]]:
    for kind, assignment in split(ASSIGNMENTS, "{} = @"):
        yield kind, f"UPDATE # SET {assignment} WHERE {PARTITION if assignment.startswith('z') else KEY}"
    for kind, column in WHOLE.items():
        yield kind, f"INSERT INTO # (k, p, c, d, {column}) VALUES (§, 1, 1, 2, @)"
    for key in KEYS.split(" | "):
        yield "int", f"UPDATE # SET v = 5 WHERE {key}"
        yield "int", f"DELETE FROM # WHERE {key}"
    yield from (("int", f"DELETE FROM # WHERE {PARTITION} AND {rows}") for rows in RANGES.split(" | "))
    yield from (("int", f"DELETE {column}[@] FROM # WHERE {KEY}") for column in "lsm")
    yield from (("int", f"INSERT INTO # (k, p, c, d) VALUES (§, {key}, 2)") for key in ("@, 1", "1, @"))
    yield "bigint", f"UPDATE # USING TIMESTAMP @ SET v = 5 WHERE {KEY}"
    yield "int", f"UPDATE # USING TTL @ SET v = null WHERE {KEY}"
    yield "text", "INSERT INTO # JSON @"


def reads() -> Iterator[tuple[str, str]]:
    relations = KEYS.split(" | ") + [f"{PARTITION} AND {rows}" for rows in RANGES.split(" | ")]
    yield from (("int", f"SELECT * FROM # WHERE {relation}") for relation in relations)
    for kind, relation in split(FILTERS, "{} = @"):
        yield kind, f"SELECT * FROM # WHERE {PARTITION} AND {relation} ALLOW FILTERING"
    for kind, selector in split(SELECTORS, "{}, @"):
        yield kind, f"SELECT {selector} FROM # WHERE {PARTITION}"
    yield "int", "SELECT * FROM # WHERE token(k, p) = token(§, @)"
    yield "bigint", "SELECT * FROM # WHERE token(k, p) = @"
    yield from (("int", f"SELECT * FROM # WHERE {PARTITION} {limit} @") for limit in ("LIMIT", "PER PARTITION LIMIT"))


def forms() -> Iterator[tuple[str, str, str | None]]:
    """Each place in each form, with the type of its term and the way in which it is sent."""
    for kind, text in writes():
        condition = " IF NOT EXISTS" if text.startswith("INSERT") else " IF EXISTS"
        yield from ((kind, text, way) for way in ("simple", "prepared", "logged"))
        yield from ((kind, text + condition, way) for way in (None, "unlogged"))
        yield kind, f"BEGIN BATCH {text} APPLY BATCH", None
    for kind, comparison in split(COMPARISONS, "{} = @"):
        text = f"UPDATE # SET b = 5 WHERE {KEY} IF {comparison}"
        yield from ((kind, text, way) for way in ("simple", "prepared", "logged"))
    yield from ((kind, text, way) for kind, text in reads() for way in ("simple", "prepared"))
    for sign in "+-":
        text = f"UPDATE #_counts SET n = n {sign} @ WHERE k = §"
        yield from (("bigint", text, way) for way in ("simple", "prepared", "counter"))


def terms(kind: str) -> Iterator[tuple[str, list[Any]]]:
    """Each kind of term for a value of this type, with the values of its markers."""
    sample = SAMPLES[kind]
    literal, hint = sample.literal, f"({kind}) "
    yield from ((text, []) for text in (literal, "null", hint + literal, hint + "null", f"({literal})"))
    yield from (("?", [value]) for value in (sample.encoded, None, UNSET, b"\1"))
    yield from ((hint + "?", [value]) for value in (sample.encoded, None, UNSET))
    yield ":named", [sample.encoded]
    yield f"from_json('{sample.json}')", []
    yield from (("from_json(?)", [value]) for value in (sample.json.encode(), None))
    if "<" in kind or kind == "pair":
        return
    yield f"blob_as_{kind}({kind}_as_blob({literal}))", []
    yield from ((f"blob_as_{kind}(?)", [value]) for value in (sample.encoded, None, UNSET))
    yield f"CAST({hint}{literal} AS {kind})", []
    yield f"CAST({hint}? AS {kind})", [sample.encoded]
    neutral = "''" if kind == "text" else "0"
    yield f"{literal} + {neutral}", []
    yield from ((f"{hint}{neutral} + ?", [value]) for value in (sample.encoded, None))
    yield f"{hint}{neutral} + {hint}?", [sample.encoded]
    yield f"({literal}, {literal})", []


def trial(table: str, key: int, text: str, term: tuple[str, list[Any]], way: str | None) -> list[Any]:
    """A row, the statement, and the query that shows what a write has done."""
    values = term[1] * text.count("@")
    text = text.replace("#", table).replace("§", str(key)).replace("@", term[0])
    shown = f"SELECT * FROM {table} WHERE k = {key} AND p = 1"
    if "_counts" in text:
        return [Statement(text, values, way=way), Statement(f"SELECT * FROM {table}_counts WHERE k = {key}")]
    steps = [Statement(ROW.format(table=table, key=key)), Statement(text, values, way=way)]
    return steps if text.startswith("SELECT") else [*steps, Statement(shown)]


class Crossed(Topic):
    """The fixed forms are the whole cross. The seeds draw from it, at any level that cannot miss a write."""

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.keys, self.forms = count(), list(forms())
        self.pending: list[Any] = []

    def definitions(self) -> list[str]:
        return [text.replace("@", self.table.name) for text in DEFINITIONS]

    @staticmethod
    def trials() -> Iterator[Trial]:
        yield from ((text.replace("@", "crossed"),) for text in DEFINITIONS)
        keys = count()
        for kind, text, way in forms():
            yield from (tuple(trial("crossed", next(keys), text, term, way)) for term in terms(kind))

    def statement(self) -> Any:
        if not self.pending:
            kind, text, way = self.random.choice(self.forms)
            self.pending = trial(self.table.name, next(self.keys), text, self.random.choice(list(terms(kind))), way)
            # Weaker levels may miss a write on three nodes; `scripts/levels.cql` has them with one replica.
            level = self.random.choice(LEVELS[LEVELS.index("QUORUM") : LEVELS.index("LOCAL_ONE")])
            self.pending[-2 + text.startswith("SELECT")].level = level
        return self.pending.pop(0)

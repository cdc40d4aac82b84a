"""SELECT JSON, INSERT JSON, toJson and fromJson."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import protocol
from topic import Column, Kind, Topic, Trial, each, where
from values import FIELDS, NATIVES, NUMBERS, Type, Value

Reader: Any = protocol.Reader
COMPOSITES = {
    "list": "list<int>",
    "set": "set<text>",
    "map": "map<int, text>",
    "keyed": "map<frozen<list<text>>, boolean>",
    "tuple": "tuple<int, text>",
    "user": "frozen<cased>",
    "vector": "vector<float, 2>",
}
# Every column gets each of these, and then those of its type.
ANY_TYPE = 'null | true | 1 | 1.5 | "1" | "x" | [] | {}'
INPUTS = {
    "ascii": '"é" | ""',
    "bigint": '9223372036854775807 | "-9223372036854775808" | 9223372036854775808',
    "blob": '"0x0A" | "0a" | "0x0" | "0x" | ""',
    "boolean": '"true" | "FALSE"',
    "date": '"2024-03-05" | "0001-01-01" | "4294967295"',
    "decimal": '"1.50" | "1e3" | "1e-7" | "0.000001" | 1.50 | 1e3',
    "double": '1e-5 | 123456789.125 | "NaN" | "-Infinity" | NaN',
    "duration": '"1y2mo3d4h5m6s7ms8us9ns" | "P1D" | "0s"',
    "float": '1e7 | 9999999 | 0.001 | 0.0001 | -0.0 | "Infinity"',
    "inet": '"::1" | "10.0.0.1"',
    "int": '1.0 | 1e2 | "+1" | " 1" | "0x1" | 2147483648 | 01 | +1 | -0 | [1]',
    "text": r'"" | "\u00e9\ud83d\ude00" | "\"\\\/\n\t\r\b\f\u0001\u001f\u007f\u2028" | "\x" | "a',
    "time": '"10:20:30" | "10:20:30.5"',
    "timestamp": '1709208000500 | "2024-03-05" | "2024-03-05 10:20:30.123Z" | "2024-03-05T10:20+01:00"',
    "timeuuid": '"00000001-29bb-11e5-b345-feff819cdc9f" | "f23e4567-e89b-42d3-a456-426614174000"',
    "tinyint": "-128 | 128",
    "uuid": '"F23E4567-e89b-42d3-a456-426614174000"',
    "varint": "123456789012345678901234567890 | 1e2",
    "list": '[1, "2"] | "[1, 2]" | [null] | [1,] | [[1]]',
    "set": '["b", "a", "a"]',
    "map": '{"2": "b", "1": "a"} | {"1": null} | {"x": "a"} | {"1": "a", "1": "b"} | {1: "a"}',
    "keyed": r'{"[\"a\", \"b\"]": true}',
    "tuple": '[1, "a"] | [1] | [1, null] | [1, "a", 2]',
    "user": r'{"x": 1} | {"X": 1} | {"Y": "a"} | {"\"Y\"": "a"} | {"z": null} | {"x": null}',
    "vector": '[1, 2.5] | [1] | [1, null] | ["1", "NaN"]',
}
ROWS = r"""
'{"K": -1, "\"Up\"": 1, "j_int": 1}' | '{"k": -1, "j_int": 2}' DEFAULT UNSET | '{"k": -1}' DEFAULT NULL
'{"k": -1, "Up": 1}' | '{"k": -1, "z": null}' | '{"k": -1, "j_int": 1, "j_int": 2}' | '{}' | '{}' DEFAULT UNSET
'{"k": null}' | 'null' | '[]' | '' | '{"k": -1,}' | '{"k": -1' | null | '{"k": -1}' IF NOT EXISTS USING TTL 500000
"""
SELECTIONS = """
JSON * | JSON k, "Up", k AS "A b", k AS z | JSON k, k | JSON count(*), max(k) | JSON DISTINCT k | DISTINCT JSON k
JSON k + 1, cast(k AS text), toJson(k), j_user.x, j_user."Y", j_map[1] | json | JSON json | toJson(k), to_json("Up")
toJson((int) 1) | toJson(null) | toJson(k, k) | fromJson('1')
"""


class Json(Topic):
    @staticmethod
    def trials() -> Iterator[Trial]:
        kinds = {**{name: name for name in NATIVES}, **COMPOSITES}
        columns = ", ".join(f"j_{name} {kind}" for name, kind in kinds.items())
        yield 'CREATE TYPE cased (x int, "Y" text)', f'CREATE TABLE documents (k int PRIMARY KEY, "Up" int, {columns})'
        for name in kinds:
            shown = f"SELECT j_{name}, toJson(j_{name}) FROM documents WHERE k = 0"
            for (text,) in each("@", f"{ANY_TYPE}\n{INPUTS.get(name, '')}"):
                yield f"""INSERT INTO documents JSON '{{"k": 0, "j_{name}": {text}}}'""", shown
                yield f"UPDATE documents SET j_{name} = fromJson('{text}') WHERE k = 0", shown
            for literal, _ in NATIVES.get(name, ()):
                yield f"UPDATE documents SET j_{name} = {literal} WHERE k = 0", shown
        for (insert,) in each("INSERT INTO documents JSON @", ROWS):
            yield insert, 'SELECT JSON "Up", j_int FROM documents WHERE k = -1'
        yield from each("SELECT @ FROM documents WHERE k = -1", SELECTIONS)

    def statement(self) -> Any:
        table = self.table
        return self.one_of({table.write: 15, self.insert: 22, self.update: 12, self.select: 45, table.everything: 6})

    def text(self, text: str) -> str:
        return str(self.table.show(Value("'" + text.replace("'", "''") + "'", text.encode())))

    def of(self, column: Column, null_share: float = 0.005) -> Any:
        if self.table.chance(null_share):
            return None
        value = self.random.choice(column.usual) if self.table.chance(0.85) else column.type.value(self.random)
        return as_json(column.type, value.bytes)

    def from_json(self, column: Column, null_share: float = 0.005) -> str:
        function = self.random.choice(["fromJson", "from_json"])
        return f"{column.name} = {function}({self.text(json.dumps(self.of(column, null_share)))})"

    def insert(self) -> str:
        table = self.table
        row = {column.name: self.of(column) for column in table.partition + table.clustering}
        row.update({column.name: self.of(column, 0.1) for column in table.some(table.statics + table.regulars, 0)})
        names = self.random.sample(list(row), len(row))
        text = json.dumps({name.upper() if table.chance(0.1) else name: row[name] for name in names})
        default = self.random.choice(["", " DEFAULT NULL", " DEFAULT UNSET", " DEFAULT UNSET"])
        return f"INSERT INTO {table.name} JSON {self.text(text)}{default}{table.using(table.columns)}"

    def update(self) -> str:
        table = self.table
        columns = table.some(table.regulars)
        assignments = ", ".join(self.from_json(column, 0.1) for column in columns)
        relations = [self.from_json(column) for column in table.partition + table.clustering]
        return f"UPDATE {table.name} SET {assignments}{where(relations)}"

    def selector(self) -> str:
        name = self.random.choice(self.table.columns).name
        return str(self.random.choice([name, name, f'{name} AS "Other"', f"toJson({name})", f"to_json({name})"]))

    def select(self) -> str:
        table = self.table
        shown = ", ".join(self.selector() for _ in range(self.random.randint(1, 3)))
        distinct = ", ".join(column.name for column in table.partition + table.statics)
        shown = self.random.choice([shown, f"JSON {shown}", "JSON *"] * 4 + [f"JSON DISTINCT {distinct}"])
        if "DISTINCT" in shown:
            return f"SELECT {shown} FROM {table.name}"
        relations = table.key(0) + table.rows() if table.chance(0.5) else []
        return f"SELECT {shown} FROM {table.name}{where(relations)}{self.limits()}"


def as_json(kind: Kind, value: bytes | None) -> Any:
    """What `json.dumps` turns into an input for the value."""
    if value is None:
        return None
    if kind.name in NATIVES:
        literal = next(literal for literal, known in NATIVES[kind.name] if known == value)
        # Cassandra reads a number with a fraction as a double, which changes the scale of a decimal.
        if kind.name in (*NUMBERS, "boolean") and kind.name != "decimal" and literal[-1] not in "Ny":
            return json.loads(literal)
        return literal[1:-1].replace("''", "'") if literal.startswith("'") else literal
    if kind.name == "vector":
        return [as_json(Type("float"), value[at : at + 4]) for at in (0, 4)]
    reader = Reader(value)
    if kind.name in ("tuple", "user"):
        parts = [as_json(part, reader.value()) for part in kind.parts]
        return parts if kind.name == "tuple" else dict(zip(FIELDS, parts))
    entries = [[as_json(part, reader.value()) for part in kind.parts] for _ in range(reader.int())]
    if kind.name == "map":
        return {key if isinstance(key, str) else json.dumps(key): element for key, element in entries}
    return [element for [element] in entries]

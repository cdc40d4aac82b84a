"""ALTER TYPE on a type whose values are already in keys, cells, collections and another type."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from topic import Kind, Table, Topic, Trial, each
from values import NULL, Type, Value

FIELD_COUNT_MAX = 6
FIELD_TYPES = "int", "text", "boolean", "bigint", "uuid"
CHANGES = """
growing ADD y text | growing ADD y int | growing ADD IF NOT EXISTS y int | nothing ADD y int
IF EXISTS nothing ADD y int | growing ADD z counter | growing ADD z frozen<growing> | growing ADD z frozen<around>
growing ADD z in_key | growing ADD z nothing | growing ADD z frozen<list<int>> | in_key ADD y int
in_key RENAME x TO w | growing RENAME x TO y | growing RENAME x TO x | growing RENAME nothing TO w
growing RENAME IF EXISTS nothing TO w | growing RENAME x TO y AND y TO x | growing RENAME y TO w AND w TO v
growing RENAME x TO "X" AND y TO x | growing ALTER x TYPE blob | growing DROP x | growing ADD (a int, b int)
"""


class UserTypes(Topic):
    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.name = f"{table.name}_type"
        self.fields: list[tuple[str, Kind]] = [("f0", Type("int"))]

    @staticmethod
    def trials() -> Iterator[Trial]:
        yield from each("CREATE TYPE @", "growing (x int) | in_key (x int) | around (g frozen<growing>)")
        columns = "k frozen<in_key> PRIMARY KEY, f frozen<growing>, n growing, l list<frozen<growing>>, o around"
        yield (f"CREATE TABLE altered ({columns})",)
        yield ("INSERT INTO altered (k, f, n, l, o) VALUES ({x: 1}, {x: 2}, {x: 3}, [{x: 4}], {g: {x: 5}})",)
        for (change,) in each("ALTER TYPE @", CHANGES):
            yield change, "SELECT * FROM altered", "SELECT JSON * FROM altered", "DESCRIBE TYPE growing"

    def definitions(self) -> list[str]:
        name, frozen = self.name, f"frozen<{self.name}>"
        columns = f"k int, c {frozen}, f {frozen}, n {name}, l list<{frozen}>, s set<{frozen}>, o {name}_around"
        return [
            f"CREATE TYPE {name} (f0 int)",
            f"CREATE TYPE {name}_around (inner {frozen})",
            f"CREATE TABLE {self.table.name} ({columns}, PRIMARY KEY (k, c))",
        ]

    def statement(self) -> Any:
        add_weight = 2 * (len(self.fields) < FIELD_COUNT_MAX)
        return self.one_of({self.write: 50, self.select: 45, self.about: 2, self.add: add_weight, self.rename: 1})

    def add(self) -> str:
        name, kind = f"f{len(self.fields)}", Type(self.random.choice(FIELD_TYPES))
        self.fields.append((name, kind))
        return f"ALTER TYPE {self.name} ADD {name} {kind}"

    def rename(self) -> str:
        position = self.random.randrange(len(self.fields))
        name, kind = self.fields[position]
        self.fields[position] = f"{name}r", kind
        return f"ALTER TYPE {self.name} RENAME {name} TO {name}r"

    def about(self) -> str:
        rows = f"SELECT * FROM system_schema.types WHERE keyspace_name = 'differential' AND type_name = '{self.name}'"
        return str(self.random.choice([rows, f"DESCRIBE TYPE {self.name}"]))

    def value(self, share: float = 0.6) -> Value:
        """The added fields are null in many values, so that these equal the shorter values from before."""
        first = self.random.randint(0, 2)
        parts = [Value(str(first), first.to_bytes(4, "big"))]
        parts += [kind.value(self.random) if self.table.chance(share) else NULL for _, kind in self.fields[1:]]
        literal = ", ".join(f"{name}: {part.literal}" for (name, _), part in zip(self.fields, parts) if part != NULL)
        encoded = [b"\xff" * 4 if it.bytes is None else len(it.bytes).to_bytes(4, "big") + it.bytes for it in parts]
        return Value(f"{{{literal}}}", b"".join(encoded))

    def row(self) -> str:
        return f"k = {self.random.randint(0, 1)} AND c = {self.table.show(self.value(0.05))}"

    def write(self) -> str:
        table = self.table
        if table.chance(0.1):
            return f"DELETE {self.random.choice(['', 'n ', 'f '])}FROM {table.name} WHERE {self.row()}"
        name, kind = self.random.choice(self.fields)
        assignments = [
            lambda: f"{self.random.choice('fn')} = {table.show(self.value())}",
            lambda: f"n.{name} = {table.term(kind, null_share=0.1)}",
            lambda: f"l = l + [{self.value().literal}]",
            lambda: f"s = s {self.random.choice('++-')} {{{self.value(0.05).literal}}}",
            lambda: f"o.inner = {table.show(self.value())}",
        ]
        return f"UPDATE {table.name} SET {self.random.choice(assignments)()} WHERE {self.row()}"

    def select(self) -> str:
        table, name = self.table, self.random.choice(self.fields)[0]
        # A key or an element of a set is shown as JSON only, since either of two equal spellings may be the stored one.
        shown = self.random.choice(["JSON *", "k, f, n, l, o", f"c.{name}, f.{name}, n.{name}, o.inner.{name}"])
        restrictions = [
            lambda: "",
            lambda: f" WHERE {self.row()}",
            lambda: f" WHERE k = 0 AND c {self.random.choice(['<', '>='])} {table.show(self.value(0.1))}",
            lambda: f" WHERE f = {table.show(self.value(0.1))} ALLOW FILTERING",
            lambda: f" WHERE s CONTAINS {table.show(self.value(0.05))} ALLOW FILTERING",
        ]
        return f"SELECT {shown} FROM {table.name}{self.random.choice(restrictions)()}"

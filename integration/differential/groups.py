"""GROUP BY, also by `floor` of a time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from topic import Column, Kind, Table, Topic, Trial, each, where
from values import Type

# The start precedes all values of `values.py`, since `floor` refuses a time before its start.
FLOORS = {
    "timestamp": ["5ms, '1960-01-01'", "2h, '1960-01-01 01:00Z'", "1mo, '1960-01-01'", "100y, '1960-01-01'"],
    "date": ["2d, '1960-01-01'", "1mo, '1960-01-01'", "20y, '1960-01-01'"],
    "time": ["1s", "2h"],
    "timeuuid": ["1h", "1y"],
}
CLAUSES = """
GROUP BY p, q | GROUP BY p | GROUP BY q, p | GROUP BY p, q, c | GROUP BY p, q, c, e | GROUP BY p, q, e | GROUP BY c
GROUP BY p, q, v | GROUP BY p, q, s | GROUP BY p, q, q | GROUP BY z | GROUP BY token(p, q) | GROUP BY p, q, c + 1
GROUP BY p, q, abs(c) | GROUP BY p, q, max(c) | GROUP BY p, q, c LIMIT 3 | GROUP BY p, q, c PER PARTITION LIMIT 1
GROUP BY p, q PER PARTITION LIMIT 1 | WHERE p IN (1, 2) AND q = 1 GROUP BY c | WHERE p IN () AND q = 1 GROUP BY p, q
WHERE p = 1 GROUP BY q ALLOW FILTERING | WHERE c = 1 GROUP BY p, q, e ALLOW FILTERING | WHERE p = 9 AND q = 9 GROUP BY c
WHERE p IN (1, 2) AND q = 1 GROUP BY p, q, c ORDER BY c DESC LIMIT 3
"""
WITHIN_PARTITION = """
GROUP BY c | GROUP BY p | GROUP BY q | GROUP BY e | GROUP BY c, p | AND c = 1 GROUP BY e | AND c IN (1) GROUP BY e
AND (c) = (1) GROUP BY e | AND c IN (1, 2) GROUP BY e | GROUP BY c ORDER BY c DESC
"""
SELECTIONS = """
* FROM grouped GROUP BY p, q | v FROM grouped GROUP BY p, q, c | s, count(s) FROM grouped GROUP BY p, q, c
DISTINCT p, q, count(s) FROM grouped GROUP BY p, q | DISTINCT p, q FROM grouped GROUP BY p, q, c
JSON p, sum(v) FROM grouped GROUP BY p, q | c AS z FROM grouped GROUP BY p, q, z
"""
TIMES = {
    "timestamp": "'2024-01-31 10:20Z' | '2024-01-31 11:20Z' | '2024-03-01 01:00Z'",
    "date": "'2024-01-31' | '2024-02-01' | '2024-03-05'",
    "time": "'10:20:00' | '11:20:00' | '13:00:00'",
    "timeuuid": "ffffffff-0000-11e0-8000-000000000001 | 00000001-29bb-11e5-b345-feff819cdc9f",
}
STEPS = "2h | 24h | 2d | 1mo | 1y, '2000-02-01' | 2d, '2001-01-01' | 1mo1d, '2010-01-01' | 1d, '2030-01-01' | -2d | 1ns"


class Groups(Topic):
    def __init__(self, table: Table) -> None:
        super().__init__(table)
        if table.clustering and table.chance(0.5):
            column = self.random.choice(table.clustering)
            kind: Kind = Type(self.random.choice(list(FLOORS)))
            column.type, column.usual = kind, [kind.value(self.random) for _ in range(4)]

    @staticmethod
    def trials() -> Iterator[Trial]:
        yield ("CREATE TABLE grouped (p int, q int, c int, e int, s int static, v int, PRIMARY KEY ((p, q), c, e))",)
        rows = [f"{p}, 1, {c}, {e}, {p}, {c}{e}" for p in (1, 2) for c in (1, 2) for e in (1, 2)]
        yield from each("INSERT INTO grouped (p, q, c, e, s, v) VALUES (@)", "\n".join(rows))
        yield ("INSERT INTO grouped (p, q, s) VALUES (3, 1, 3)",)
        yield from each("SELECT p, c, v, count(*) FROM grouped @", CLAUSES)
        yield from each("SELECT p, c, v, count(*) FROM grouped WHERE p = 1 AND q = 1 @", WITHIN_PARTITION)
        yield from each("SELECT @", SELECTIONS)
        for name, times in TIMES.items():
            table = f"floored_{name}"
            yield (f"CREATE TABLE {table} (k int, c {name}, e int, PRIMARY KEY (k, c, e))",)
            yield from each(f"INSERT INTO {table} (k, c, e) VALUES (1, @, 1)", times)
            for (floor,) in each("floor(c, @)", STEPS):
                yield f"SELECT {floor} FROM {table}", f"SELECT {floor}, count(*) FROM {table} GROUP BY k, {floor}"
            yield from each(f"SELECT count(*) FROM {table} GROUP BY k, @", "floor(c, 24h), e | c, floor(c, 24h)")

    def statement(self) -> Any:
        return self.one_of({self.table.write: 50, self.select: 47, self.table.everything: 3})

    def group(self, last: Column) -> str:
        if last.type.name in FLOORS and last in self.table.clustering and self.table.chance(0.6):
            return f"floor({last.name}, {self.random.choice(FLOORS[last.type.name])})"
        return str(last.name)

    def select(self) -> str:
        table = self.table
        has_key, is_filtered = table.chance(0.5), table.chance(0.15)
        columns = table.partition + table.clustering[: self.random.randint(0, len(table.clustering))]
        if table.chance(0.3 if has_key else 0.03):
            columns = columns[self.random.randrange(len(columns)) :]
        groups = [column.name for column in columns[:-1]] + [self.group(columns[-1])]
        shown = [table.aggregate() for _ in range(self.random.randint(1, 3))] + groups[-1:] * table.chance(0.5)
        relations = table.key(0) + (table.rows() if table.chance(0.3) else []) if has_key else []
        relations += [table.filter()] if is_filtered else []
        text = f"SELECT {'*' if table.chance(0.1) else ', '.join(shown)} FROM {table.name}{where(relations)}"
        text += f" GROUP BY {', '.join(groups)}"
        if has_key and table.clustering and table.chance(0.3):
            text += f" ORDER BY {table.clustering[0].name} {self.random.choice(['ASC', 'DESC'])}"
        return text + self.limits() + " ALLOW FILTERING" * bool(is_filtered)

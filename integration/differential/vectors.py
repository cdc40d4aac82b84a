"""Similarity functions and ORDER BY ANN OF.

The tables have few rows, and random vectors leave no ties. Cassandra's search still misses rows whose vector was
replaced, so the twin's rows in the order of their similarity decide.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from math import hypot
from typing import Any

from topic import Table, Topic, Trial, each, where
from values import Value

FUNCTIONS = "cosine", "euclidean", "dot_product"
INDEXES = """
(v) USING 'sai' | (i) USING 'sai' | (whole) USING 'sai' | (single) USING 'sai'
(e) USING 'sai' WITH OPTIONS = {'similarity_function': 'x'} | (e) USING 'sai' WITH OPTIONS = {'case_sensitive': false}
(e) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}
"""
CALLS = """
v, [1, 2] | [1, 2], v | v, w | v, [0, 0] | v, null | null, null | v, [1] | [1, 2], [3, 4] | whole, whole | v, n | v
"""
ORDERS = """
v ANN OF [1, 2] | v ANN OF [1, 2] LIMIT 2 | v ANN OF [1, 2] LIMIT 1000 | v ANN OF [1, 2] LIMIT 1001
v ANN OF [1, 2] ASC LIMIT 2 | v ANN OF [1, 2] DESC LIMIT 2 | v ANN OF [1, 2], c LIMIT 2 | v ANN OF [1] LIMIT 2
v ANN OF [1, 2] PER PARTITION LIMIT 1 LIMIT 2 | v ANN OF null LIMIT 2 | v ANN OF [0, 0] LIMIT 2
v ANN OF [NaN, 1] LIMIT 2 | w ANN OF [1, 2] LIMIT 2 | n ANN OF [1, 2] LIMIT 2 | e ANN OF [1, 2] LIMIT 9
e ANN OF [0, 0] LIMIT 2
"""
FILTERS = """
k = 1 | k IN (0, 1) | k = 1 AND c > 1 | k = 1 AND c = 1 | c = 1 | i = 1 | i > 0 | i IN (0, 1) | n = 1 | n = 1 AND i = 1
token(k) > -9000000000000000000
"""


class Vectors(Topic):
    has_twin = True

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.dimensions = self.random.choice([3, 8, 17, 40])
        self.function = self.random.choice(FUNCTIONS)

    @staticmethod
    def trials() -> Iterator[Trial]:
        columns = ", ".join(f"{name} vector<float, 2>" for name in "vwe")
        columns += ", whole vector<int, 2>, single vector<float, 1>, n int, i int"
        yield (f"CREATE TABLE near (k int, c int, {columns}, PRIMARY KEY (k, c))",)
        yield from each("CREATE INDEX ON near @", INDEXES)
        for c, vector in enumerate(["[1, 0]", "[3, 4]", "[-1, 0.5]", "[0.5, 9]", "null"]):
            row = f"{c % 2}, {c}, {vector}, {vector}, {vector}, {c % 2}, {c % 2}"
            yield (f"INSERT INTO near (k, c, v, w, e, n, i) VALUES ({row})",)
        for function in FUNCTIONS:
            yield from each(f"SELECT similarity_{function}(@) FROM near", CALLS)
        yield from each("SELECT c FROM near ORDER BY @", ORDERS)
        nearest = "ORDER BY v ANN OF [1, 2] LIMIT 9"
        for ending in "", " ALLOW FILTERING":
            yield from each(f"SELECT c FROM near WHERE @ {nearest}{ending}", FILTERS)
            yield (f"SELECT c FROM near WHERE v = [1, 0]{ending}",)
        yield from each(f"SELECT @ FROM near {nearest}", "count(*) | DISTINCT k | JSON c, v")
        yield (f"SELECT c FROM near GROUP BY k {nearest}",)
        # A NaN or a zero vector for a cosine index is left out: Cassandra fails after the write is in its commit log.
        yield from each("UPDATE near SET @ WHERE k = 5 AND c = 5", "e = [0, 0] | w = [NaN, 0] | v = [1]")

    def definitions(self) -> list[str]:
        name, options = self.table.name, f"{{'similarity_function': '{self.function}'}}"
        return [
            f"CREATE TABLE {name} (k int, c int, v vector<float, {self.dimensions}>, n int, PRIMARY KEY (k, c))",
            f"CREATE INDEX ON {name} (v) USING 'sai' WITH OPTIONS = {options}",
            f"CREATE INDEX ON {name} (n) USING 'sai'",
        ]

    def statement(self) -> Any:
        statement = self.one_of({self.write: 45, self.nearest: 45, self.similarities: 10})
        # Cassandra sends all nearest rows in one page, whatever size the client asks for.
        if " ANN OF " in statement.text:
            statement.page_rows = None
        return statement

    def rows_of_twin(self, cassandra: Any, statement: Any) -> Any:
        match = re.fullmatch(r"SELECT (.*) (FROM .*) ORDER BY v ANN OF (.*) LIMIT (\d+)", self.for_twin(statement.text))
        if not match:
            return None
        shown, source, vector, limit = match.groups()
        shown = f"similarity_{self.function}(v, {vector}), {shown.replace('*', 'k, c, n, v')}"
        answer = cassandra.run(f"SELECT {shown} {source} ALLOW FILTERING", statement.values)
        rows = sorted((row for row in answer.rows if row[0]), key=lambda row: struct.unpack(">f", row[0]), reverse=True)
        return [row[1:] for row in rows[: int(limit)]] if answer.error is None else None

    def vector(self) -> str:
        parts = [self.random.gauss(0, 1) for _ in range(self.dimensions)]
        # Cassandra's dot product is defined for vectors of length 1.
        length = hypot(*parts) if self.function == "dot_product" else 1
        literals = [f"{part / length:.6f}" for part in parts]
        encoded = struct.pack(f">{self.dimensions}f", *map(float, literals))
        return str(self.table.show(Value(f"[{', '.join(literals)}]", encoded)))

    def write(self) -> str:
        name, row = self.table.name, f"k = {self.random.randrange(3)} AND c = {self.random.randrange(4)}"
        if self.table.chance(0.15):
            return f"DELETE {self.random.choice(['', 'v ', 'n '])}FROM {name} WHERE {row}"
        assignments = [f"v = {self.vector()}"] if self.table.chance(0.8) else []
        assignments += [f"n = {self.random.randrange(3)}"] if not assignments or self.table.chance(0.5) else []
        return f"UPDATE {name} SET {', '.join(assignments)} WHERE {row}"

    def similarities(self) -> str:
        return f"SELECT k, c, similarity_{self.random.choice(FUNCTIONS)}(v, {self.vector()}) FROM {self.table.name}"

    def nearest(self) -> str:
        key = f"k = {self.random.randrange(3)}"
        relations = self.random.choice([[], [], [], [key], [key, f"c > {self.random.randrange(3)}"]])
        if self.table.chance(0.4):
            relations.append(f"n {self.random.choice(['=', '=', '<', '>='])} {self.random.randrange(3)}")
        head = f"SELECT {self.random.choice(['*', 'k, c'])} FROM {self.table.name}{where(relations)}"
        return f"{head} ORDER BY v ANN OF {self.vector()} LIMIT {self.random.choice([1, 2, 3, 5, 20])}"

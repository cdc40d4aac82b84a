"""Random statements with the operators that Cassandra 6 adds. They run with `--only six`, beside Cassandra 6."""

from __future__ import annotations

from typing import Any

from topic import Column, Topic, where
from values import COLLECTIONS

PATTERNS = "'a%'", "'%b'", "'%t%'", "'a'", "'%é'", "'%A%'"


class Six(Topic):
    def statement(self) -> Any:
        return self.one_of({self.table.insert: 5, self.delete: 0.5, self.select: 6})

    def relations(self, columns: list[Column], is_tuple: bool = False) -> list[str]:
        """One or two conditions that go together."""
        table = self.table
        left = f"({', '.join(column.name for column in columns)})" if is_tuple else columns[0].name

        def value() -> str:
            return str(table.tuple_of(columns) if is_tuple else table.of(columns[0], null_share=0))

        def negation() -> str:
            if table.chance(0.5):
                return f"{left} != {value()}"
            return f"{left} NOT IN ({', '.join(value() for _ in range(self.random.randint(0, 3)))})"

        def bounds() -> str:
            if table.chance(0.6):
                return f"{left} BETWEEN {value()} AND {value()}"
            return f"{left} {self.random.choice(['<', '>='])} {value()}"

        forms = self.random.choice([[negation], [bounds], [bounds, negation], [negation, negation]])
        return [form() for form in forms]

    def rows(self) -> list[str]:
        table = self.table
        count = self.random.randrange(len(table.clustering) or 1)
        equal, rest = [table.equal(column) for column in table.clustering[:count]], table.clustering[count:]
        if not rest:
            return equal
        is_tuple = table.chance(0.3)
        return equal + self.relations(rest[: self.random.randint(1, len(rest))], is_tuple)

    def filters(self) -> list[str]:
        table = self.table
        # Cassandra's filters find the deleted elements of a static collection.
        statics = [column for column in table.statics if column.type.is_frozen or column.type.name not in COLLECTIONS]
        column = self.random.choice(statics + table.regulars)
        name, kind = column.name, column.type
        if kind.name == "map" and table.chance(0.6):
            key = table.term(kind.parts[0])
            is_entry = table.chance(0.5) and not kind.is_frozen
            return [f"{name}[{key}] != {table.term(kind.parts[1])}" if is_entry else f"{name} NOT CONTAINS KEY {key}"]
        if kind.name in COLLECTIONS:
            return [f"{name} NOT CONTAINS {table.term(kind.parts[-1])}"]
        if kind.name in ("text", "ascii") and table.chance(0.6):
            return [f"{name} LIKE {self.random.choice(PATTERNS)}"]
        return self.relations([column])

    def delete(self) -> str:
        return f"DELETE FROM {self.table.name}{where(self.table.key(0) + self.rows())}"

    def select(self) -> str:
        table = self.table
        has_key, is_filtered = table.chance(0.7), table.chance(0.4)
        relations = (table.key(0) if has_key else []) + (self.rows() if table.chance(0.8) else [])
        relations += self.filters() if is_filtered else []
        text = f"SELECT * FROM {table.name}{where(relations)}"
        if has_key and table.clustering and " IN " not in "".join(relations[:2]) and table.chance(0.4):
            text += f" ORDER BY {table.clustering[0].name} {self.random.choice(['ASC', 'DESC'])}"
        allows_filtering = table.chance(0.95 if is_filtered or not has_key else 0.05)
        return text + self.limits() + (" ALLOW FILTERING" if allows_filtering else "")

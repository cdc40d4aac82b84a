"""A topic is a part of CQL with fixed forms and random statements of its own."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any

# `statements.Table`, its columns and their types, which have no annotations.
Table = Any
Column = Any
Kind = Any
# Statements of which each is sent only if both servers have taken the one before: texts, or `statements.Statement`s.
Trial = tuple[Any, ...]


class Topic:
    """The writes and reads of `statements.py`. A subclass may change the table before it is defined."""

    protocol = 4
    # Cassandra's indexes miss rows in some cases. A twin is a copy of the table without indexes, on Cassandra alone.
    has_twin = False

    def __init__(self, table: Table) -> None:
        self.table, self.random = table, table.random

    @staticmethod
    def trials() -> Iterator[Trial]:
        return iter(())

    def definitions(self) -> list[str]:
        return [self.table.definition()]

    def statement(self) -> Any:
        return self.table.statement()

    def for_twin(self, text: str) -> str:
        return re.sub(rf"\b{self.table.name}\b", f"{self.table.name}_twin", text)

    def rows_of_twin(self, cassandra: Any, statement: Any) -> Any:
        """What filtering gives for a query; None if Cassandra refuses it."""
        text = self.for_twin(statement.text).removesuffix(" ALLOW FILTERING")
        answer = cassandra.run(f"{text} ALLOW FILTERING", statement.values)
        return answer.rows if answer.error is None else None

    def one_of(self, weights: dict[Callable[[], str], float]) -> Any:
        [form] = self.random.choices(list(weights), list(weights.values()))
        return self.table.statement(lambda _: form())

    def limits(self) -> str:
        shares = {"PER PARTITION LIMIT": 0.15, "LIMIT": 0.3}
        return "".join(f" {limit} {self.random.randint(1, 4)}" for limit in shares if self.table.chance(shares[limit]))


def each(template: str, items: str) -> Iterator[Trial]:
    """A trial for each item, in the place of `@`. Lines and ` | ` separate the items."""
    for line in items.strip().splitlines():
        for item in line.split(" | "):
            yield (template.replace("@", item),)


def where(relations: list[str]) -> str:
    return " WHERE " + " AND ".join(relations) if relations else ""

"""Indexes that come and go on a random table while it is written, and queries by them."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import index_forms
from statements import SLICES
from topic import Column, Table, Topic, Trial, where
from values import COLLECTIONS

LEGACY_SPELLINGS = ("INDEX", ""), ("INDEX", " USING 'legacy_local_table'")
SAI_SPELLINGS = (
    ("INDEX", " USING 'sai'"),
    ("CUSTOM INDEX", " USING 'StorageAttachedIndex'"),
    ("CUSTOM INDEX", " USING 'org.apache.cassandra.index.sai.StorageAttachedIndex'"),
)
TEXT_OPTIONS = "'case_sensitive': 'false'", "'normalize': 'true'", "'ascii': 'true'"
BUILD_SECONDS_MAX = 30


@dataclass
class Index:
    name: str
    column: Column
    function: str  # keys, values, entries or full; empty for a column that is no collection
    is_sai: bool


class Indexes(Topic):
    has_twin = True

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.sai_share = self.random.choice([0, 1, 1, 0.5])
        self.indexes: list[Index] = []
        self.created_count, self.has_text_options = 0, False

    @staticmethod
    def trials() -> Iterator[Trial]:
        return index_forms.trials()

    def statement(self) -> Any:
        table = self.table
        weights = {table.write: 45, table.batch: 3, table.everything: 3, self.create: 8 / (1 + len(self.indexes))}
        if self.indexes:
            weights.update({self.select: 45, self.drop: 0.8, self.about: 1})
        statement = self.one_of(weights)
        # SAI loses rows between pages for some types of partition keys.
        if self.has_text_options:
            statement.page_rows = None
        return statement

    def create(self) -> str:
        table = self.table
        is_sai = table.chance(self.sai_share)
        columns = table.statics + table.regulars * 2 + table.clustering + table.partition * (len(table.partition) > 1)
        column = self.random.choice(columns)
        kind, function = column.type, ""
        if kind.name in COLLECTIONS:
            functions = ["keys", "values", "entries"] if kind.name == "map" else ["values"]
            function = "full" if kind.is_frozen else self.random.choice(functions)
        is_indexed = any(index.column is column and index.function == function for index in self.indexes)
        # An index on a vector refuses the NaN and zeros that these tables hold; `vectors.py` has such indexes.
        if is_indexed or kind.name == "vector":
            return str(table.everything())
        self.created_count += 1
        index = Index(f"{table.name}_i{self.created_count}", column, function, is_sai)
        term = kind.parts[0 if function == "keys" else -1] if function in ("keys", "values") else kind
        is_refused = "duration" in str(kind) or str(kind) == "pair" or is_sai and term.name == "blob"
        self.indexes += [index] * (not is_refused)
        keyword, using = self.random.choice(SAI_SPELLINGS if is_sai else LEGACY_SPELLINGS)
        # The twin cannot judge a query under these options, so only tables on which SAI is reliable get them.
        if self.sai_share == 1 and not table.clustering and term.name in ("text", "ascii") and column in table.regulars:
            self.has_text_options = True
            using += f" WITH OPTIONS = {{{', '.join(table.some(TEXT_OPTIONS))}}}"
        is_bare = not function or function == "values" and table.chance(0.5)
        target = column.name if is_bare else f"{function}({column.name})"
        return f"CREATE {keyword} {'IF NOT EXISTS ' * table.chance(0.2)}{index.name} ON {table.name} ({target}){using}"

    def drop(self) -> str:
        index = self.indexes.pop(self.random.randrange(len(self.indexes)))
        return f"DROP INDEX {'IF EXISTS ' * self.table.chance(0.3)}{index.name}"

    def about(self) -> str:
        name = self.table.name
        rows = f"SELECT * FROM system_schema.indexes WHERE keyspace_name = 'differential' AND table_name = '{name}'"
        return str(self.random.choice([rows, f"DESCRIBE TABLE {name}", f"DESCRIBE INDEX {self.indexes[-1].name}"]))

    def condition(self, index: Index) -> str:
        table, column = self.table, index.column
        name, parts = column.name, column.type.parts
        if index.function == "keys":
            return f"{name} CONTAINS KEY {table.term(parts[0])}"
        if index.function == "values":
            return f"{name} CONTAINS {table.term(parts[-1])}"
        if index.function == "entries":
            return f"{name}[{table.term(parts[0])}] = {table.term(parts[1])}"
        if table.chance(0.65 if index.is_sai else 0.9):
            return str(table.equal(column, in_share=0.08))
        operators = table.operators() if table.chance(0.5) else [self.random.choice(SLICES)]
        return " AND ".join(f"{name} {operator} {table.of(column)}" for operator in operators)

    def select(self) -> str:
        table = self.table
        # Cassandra's filters find the deleted elements of a static collection.
        usable = [it for it in self.indexes if not (it.column in table.statics and it.column.has_deleted_elements)]
        chosen = self.random.sample(usable, min(len(usable), self.random.choice([1, 1, 1, 2, 2, 3])))
        columns = [index.column for index in chosen]
        relations = self.partitions(columns)
        has_key = len(relations) == len(table.partition) and not relations[0].startswith("token")
        may_slice = not any(column in table.clustering for column in columns)
        if may_slice and table.chance(0.4 if has_key else 0.05):
            relations += table.rows()
        relations += [self.condition(index) for index in chosen]
        is_filtered = table.chance(0.15)
        relations += [table.filter()] if is_filtered else []
        shown = self.random.choice(["*"] * 6 + ["count(*)", self.random.choice(table.columns).name])
        text = f"SELECT {shown} FROM {table.name}{where(relations)}"
        if table.clustering and table.chance(0.05 * has_key):
            text += f" ORDER BY {table.clustering[0].name} DESC"
        text += self.limits() * (shown != "count(*)")
        return f"{text} ALLOW FILTERING" if table.chance(0.85 if is_filtered else 0.45) else text

    def partitions(self, restricted: list[Column]) -> list[str]:
        """Relations for the whole partition key, for a part of it, for a range of tokens, or none."""
        table, choice = self.table, self.random.random()
        if choice < 0.35:
            columns = table.partition if choice < 0.3 else table.partition[:1]
            return [table.equal(column, in_share=0.05) for column in columns if column not in restricted]
        return [table.token(operator) for operator in table.operators()] if choice < 0.45 else []


def await_build(cassandra: Any, text: str) -> None:
    """Waits after CREATE INDEX, since Cassandra fails queries until the index is built. Kula's queries wait."""
    match = re.match(r"CREATE (?:CUSTOM )?INDEX .*?ON (?:differential\.)?(\w+)", text)
    if not match:
        return
    defined = f"system_schema.indexes WHERE keyspace_name = 'differential' AND table_name = '{match[1]}'"
    built = "system.\"IndexInfo\" WHERE table_name = 'differential'"
    deadline = time.monotonic() + BUILD_SECONDS_MAX

    def names(source: str) -> set[bytes]:
        return {row[0] for row in cassandra.run(f"SELECT index_name FROM {source}").rows}

    while missing := names(defined) - names(built):
        if time.monotonic() > deadline:
            raise TimeoutError(f"Cassandra has not built {missing} within {BUILD_SECONDS_MAX} s after {text}")
        time.sleep(0.05)

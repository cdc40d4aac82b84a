"""Tables whose writes all have conditions, because each server chooses the timestamps of such writes itself."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from protocol import UNSET
from statements import SLICES
from values import NUMBERS

# `statements.Table` and its columns, which have no annotations.
Table = Any
Column = Any
# Types for which Cassandra finds only equal bytes equal, whatever their length.
EQUAL_BY_BYTES = "ascii", "text", "blob", "inet", "date", "time", "timestamp", "smallint", "int", "bigint"


def statement(table: Table) -> str:
    forms: list[Callable[[Table], str]] = [write, batch, read]
    return str(table.random.choices(forms, [60, 20, 20])[0](table))


def read(table: Table) -> str:
    return re.sub(r"writetime\(\w+\), ", "", table.everything())


def write(table: Table, has_condition: bool = True) -> str:
    text = str(table.write(has_timestamp=table.chance(0.05)))
    if not has_condition and not depends_on(table.statics + table.regulars, text.replace("] = ", "")):
        return text
    if text.startswith("INSERT"):
        head, keyword, options = text.partition(" USING ")
        return f"{head} IF NOT EXISTS{keyword}{options}"
    if text.startswith("UPDATE"):
        text = with_additions(table, text)
    if table.chance(0.25):
        return f"{text} IF EXISTS"
    comparisons = [comparison(table, table.regulars if depends_on(table.regulars, text) else None)]
    comparisons += [comparison(table) for _ in range(table.random.choice([0, 0, 0, 1, 2]))]
    return f"{text} IF {' AND '.join(comparisons)}"


def depends_on(columns: list[Column], text: str) -> bool:
    """Whether a write needs a stored value. Cassandra reads that only if the statement has a condition on its row."""
    changes = {"list": r"{0} -=|{0} = {0} - |{0}\[[^]]*\]( = |,| FROM)"}
    changes |= dict.fromkeys((*NUMBERS, "text", "ascii"), r"{0} \+=")
    patterns = (changes[it.type.name].format(it.name) for it in columns if it.type.name in changes)
    return any(re.search(pattern, text) for pattern in patterns)


def with_additions(table: Table, text: str) -> str:
    """Turns some assignments of numbers and texts into additions, which only a condition allows."""
    # Cassandra adds an unset text as an empty one, and so gives the cell the statement's TTL.
    for column in () if UNSET in table.values else table.statics + table.regulars:
        if column.type.name in (*NUMBERS, "text", "ascii") and table.chance(0.4):
            text = re.sub(rf"(SET|,) {column.name} = ", rf"\1 {column.name} += ", text, count=1)
    return text


def batch(table: Table) -> str:
    """Statements of which at least one has a condition, mostly for one partition."""
    usual = [column.usual for column in table.partition]
    for column in table.partition:
        column.usual = [table.random.choice(column.usual)]
    count = table.random.randint(1, 3)
    chosen = table.random.randrange(count)
    writes = [write(table, index == chosen or table.chance(0.5)) for index in range(count)]
    for column, values in zip(table.partition, usual):
        column.usual = values
    return f"BEGIN BATCH {'; '.join(writes)} APPLY BATCH"


def comparison(table: Table, columns: list[Column] | None = None) -> str:
    column = table.random.choice(columns or (table.columns if table.chance(0.02) else table.statics + table.regulars))
    left, kind, usual = column.name, column.type, column.usual
    if kind.name in ("list", "map", "user") and table.chance(0.4):
        (left, kind), usual = table.element(column), ()
    elif kind.name in ("list", "set", "map") and table.chance(0.3):
        is_key = table.chance(0.4 if kind.name == "map" else 0.03)
        return f"{left} CONTAINS {'KEY ' * is_key}{table.term(kind.parts[0 if is_key else -1])}"
    # Cassandra compares the values of a map by the type of its keys.
    is_misordered = column.type.name == "map" and kind not in (column.type, column.type.parts[0])
    if is_misordered and column.type.parts[0].name not in EQUAL_BY_BYTES:
        return f"{left} {table.random.choice(['=', '!='])} null"
    operator = table.random.choice(["=", "=", "!=", "!=", "IN", "IN", *(() if is_misordered else SLICES)])
    if operator != "IN":
        return f"{left} {operator} {table.term(kind, usual, 0.02 if operator in SLICES else 0.3)}"
    count = table.random.randint(0, 3)
    if table.is_prepared and usual and table.chance(0.4):
        values = [table.random.choice(usual).bytes for _ in range(count)]
        table.values.append(count.to_bytes(4, "big") + b"".join(len(it).to_bytes(4, "big") + it for it in values))
        return f"{left} IN ?"
    return f"{left} IN ({', '.join(table.term(kind, usual, 0.2) for _ in range(count))})"

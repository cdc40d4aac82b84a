"""The statements of `statements.py`, with terms of other kinds for their values, sent in other ways."""

from __future__ import annotations

import re
from typing import Any

import conditions
from topic import Kind, Table, Topic
from values import NATIVES, NUMBERS

LEVELS = "QUORUM", "ALL", "LOCAL_QUORUM", "EACH_QUORUM"
SERIAL_LEVELS = "SERIAL", "LOCAL_SERIAL"


class Terms(Topic):
    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.plain_term, table.term = table.term, self.term
        self.has_conditions = table.chance(0.4)

    def term(self, kind: Kind, *arguments: Any, **named: Any) -> str:
        text = str(self.plain_term(kind, *arguments, **named))
        forms = [f"({kind}) {text}"]
        if kind.name in NATIVES and kind.name != "blob":
            forms.append(f"blob_as_{kind}({kind}_as_blob({text}))")
        if kind.name in NUMBERS:
            forms.append(f"CAST(({kind}) {text} AS {kind})")
        if kind.name in ("int", "bigint", "smallint", "tinyint"):
            forms += [f"({kind}) {text} * ({kind}) 1", f"({kind}) 0 + ({kind}) {text}"]
        return str(self.random.choice(forms)) if self.table.chance(0.3) else text

    def statement(self) -> Any:
        statement = self.table.statement(conditions.statement if self.has_conditions else None)
        is_read = statement.text.startswith("SELECT")
        statement.level = self.random.choice(LEVELS + SERIAL_LEVELS * is_read)
        statement.serial = self.random.choice([None, "SERIAL"])
        statement.way = self.random.choice(["simple", "prepared", "kept"])
        batch = re.fullmatch(r"BEGIN (UNLOGGED )?BATCH ((?:INSERT|UPDATE|DELETE) .*) APPLY BATCH", statement.text)
        if batch and self.table.chance(0.7):
            statement.text, statement.way = batch[2], "unlogged" if batch[1] else "logged"
        return statement

"""Differences in whether or how a statement is refused. Each names the words of its line in the documents."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

SYNTAX, UNAUTHORIZED, INVALID, CONFIG = 0x2000, 0x2100, 0x2200, 0x2300
UNAVAILABLE, OVERLOADED, READ_FAILURE, FUNCTION_FAILURE, OTHER_ID = 0x1000, 0x1001, 0x1300, 0x1400, 0xFFFE
PAGES = "cql.md", "roles.md", "mechanism/cql.md"


@dataclass(frozen=True)
class Listed:
    line: str
    # The error codes of Kula and of Cassandra; None stands for success.
    codes: tuple[int | None, int | None]
    # The pattern for the message of Kula if it refuses, and otherwise for that of Cassandra.
    message: str
    statement: str = ""


def taken(line: str, code: int, message: str, statement: str = "") -> Listed:
    return Listed(line, (None, code), message, statement)


def refused(line: str, message: str, statement: str = "") -> Listed:
    return Listed(line, (INVALID, None), message, statement)


UNTYPED = "a term whose type Cassandra cannot infer"
FORMS = "forms that Cassandra's grammar lacks"
DROPPED = "A dropped column can be added again with any type"
CODES = "a fault of form that Kula finds after parsing"
DEFINITIONS = "a wrong definition"
BYTES = "a number in place of a date, time or tuple"
MISSING = "These features are refused with K1204"
GRANTS = "A permission that does not apply to its resource"
LISTED = [
    taken(UNTYPED, INVALID, "Cannot infer type|Ambiguous (call|'.' op)|none of its type signatures.*cast_as_"),
    taken(UNTYPED, INVALID, r"cannot be passed as argument 0 of function system.count|cannot be cast to varchar"),
    taken(UNTYPED, INVALID, r"Cannot assign value \(|cannot assign result of function system.map_|Invalid tuple lit"),
    taken(FORMS, INVALID, "not supported inside collection literals|Value for a map (addition|substraction) has"),
    taken(FORMS, INVALID, "Element selection is only allowed on sets and maps|Unknown function 'a_b_s'"),
    taken(FORMS, SYNTAX, "", r"(--|//) a$|SELECT v -1|^CREATE (SCHEMA|TYPE \w+ \((?!.*,))|\(c, d\) (>=|IN) "),
    taken(FORMS, SYNTAX, "Multiple definition for property|Unknown property '(dclocal_)?read_repair_chance"),
    taken(FORMS, INVALID, "Invalid operation .* for non ", r"(-=|= \w+ - ).* IF "),
    taken(FORMS, INVALID, "Cannot specify options for a non-CUSTOM", "OPTIONS = {}$"),
    taken(FORMS, FUNCTION_FAILURE, "must have a millisecond precision"),
    taken("an unset marker in a selection", INVALID, "Invalid unset value for argument in call to function max"),
    taken(DROPPED, INVALID, "previously dropped|Cannot drop non-frozen column"),
    taken("renames in one statement", INVALID, "Undefined column name|already exists", "^ALTER TABLE .* RENAME "),
    taken("except for counters", INVALID, "Cannot set default_time_to_live on a table with counters"),
    taken("an empty counter batch", INVALID, "custom timestamp for counter BATCH", r"\d APPLY BATCH$"),
    taken("a level that Cassandra does not support", INVALID, "ANY|EACH_QUORUM not compatible"),
    taken("a level that Cassandra does not support", UNAVAILABLE, "", "FROM system.local"),
    taken("a filter beside an index", READ_FAILURE, "", "FROM legacy .* ALLOW FILTERING"),
    taken("a page of groups", 0xFFFF, "", "DISTINCT .* GROUP BY"),
    taken("A password may be changed at any rate", OVERLOADED, "can only be changed every"),
    taken("Granting or revoking a second time", INVALID, "is (not )?a member of"),
    taken("`LIST` gives no rows", INVALID, "doesn't exist", "^LIST "),
    taken("a level that Cassandra does not support", INVALID, "may only be requested for one partition at a time"),
    taken(FORMS, INVALID, "Unknown function 'countrows'|cannot be frozen; remove frozen", "countRows|^DROP .* IF EX"),
    refused("null as an amount", "the amount for .* cannot be null"),
    refused("a change of a system keyspace", "can only be read", "^UPDATE system_schema"),
    Listed("`SimpleStrategy` without a replication factor", (CONFIG, None), "SimpleStrategy takes"),
    *(Listed(DEFINITIONS, (CONFIG, it), "no custom index .legacy_local_table") for it in (INVALID, None)),
    refused(MISSING, "(COMPACT STORAGE|Java class|mask.*|MBeans|KEYSPACE,) are not in Kula yet"),
    refused(BYTES, "has type (int|bigint), and (date|time|time(stamp|uuid)|frozen<tuple.*|blob) is|floor.int, "),
    refused(BYTES, "type (int|bigint) cannot be cast|type (date|timestamp) has no negative|(date|text) and d.* not ty"),
    refused(BYTES, "a blob: .* type (decimal|duration)"),
    refused("a collection with a null or with two types", "has no null within|the type of null", "^SELECT .|fl = "),
    refused("a collection with a null or with two types", "has type (text|vector with)", r"^SELECT (\(vec.*)?[\[{]v"),
    refused("an unset field or element", "a part of a value cannot be unset"),
    refused("a tuple with fewer values than its columns", "are parts of the key and cannot be null", r"\(a, b\)"),
    refused("null as a bound or in a filter's `IN`", "cannot be null or unset", r"IN \(\(int\) null"),
    refused("a duration or a counter within", "cannot stand within a (set|vector)|vector<duration, 2> have no order"),
    refused("`IF NOT EXISTS` with a wrong index", "an index is on one column", "IF NOT EXISTS al_w"),
    refused("a write at `SERIAL`", "are no consistency of a write"),
    refused("`ACCESS FROM CIDRS`", "names nothing to alter", "ACCESS (FROM|TO) ALL"),
    refused("System tables take no grants", "there is no table system", "^REVOKE "),
    Listed("a condition whose level cannot be met", (UNAVAILABLE, None), "", " IF v = 2"),
    Listed("a change of a system keyspace", (UNAUTHORIZED, None), "belongs to the system", "^TRUNCATE"),
    *(Listed("a change of a system keyspace", (UNAUTHORIZED, it), "belongs to the system") for it in (INVALID, SYNTAX)),
    Listed("applications must prepare their statements again", (OTHER_ID, None), ""),
    Listed(CODES, (INVALID, SYNTAX), "is no cell|takes one argument|stands only among|cannot be cast", "ttl|time|cast"),
    Listed(CODES, (INVALID, SYNTAX), "", r"(token\([\w, ]+\)|\(a, b\)|\(c, d\)|m\[1\]) (IN|CONTAINS|LIKE|IS|>?=) "),
    Listed(CODES, (INVALID, SYNTAX), "is no type of CQL|is a type of CQL|can be frozen|by a Java class"),
    Listed(DEFINITIONS, (SYNTAX, INVALID), "no second primary key|found `-`", "^CREATE "),
    Listed(DEFINITIONS, (CONFIG, INVALID), "a keyspace needs one"),
    Listed(DEFINITIONS, (INVALID, CONFIG), "a name in quotes is made of|is a counter, and the others are not"),
    Listed(DEFINITIONS, (0x2400, SYNTAX), "", "^CREATE SCHEMA"),
    Listed(GRANTS, (INVALID, SYNTAX), "does not apply to|are not in Kula yet", "^(GRANT|REVOKE|CREATE ROLE) "),
]


def line_of(statement: Any, kula: Any, cassandra: Any) -> str | None:
    message = cassandra.message if kula.error is None else kula.message
    for listed in LISTED:
        is_alike = listed.codes == (kula.error, cassandra.error) and re.search(listed.message, message)
        if is_alike and re.search(listed.statement, statement.text):
            return listed.line
    return None


def undocumented() -> set[str]:
    docs = Path(__file__).parents[2] / "docs"
    text = "".join((docs / page).read_text(encoding="utf-8") for page in PAGES)
    return {listed.line for listed in LISTED if listed.line not in text}

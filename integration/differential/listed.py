"""Differences in whether or how a statement is refused. Each rule quotes its line in the manual."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from protocol import OTHER_ID, OVERFULL, UNSET

SERVER_ERROR, PROTOCOL_ERROR, UNAVAILABLE, OVERLOADED, READ_FAILURE, FUNCTION = 0, 0xA, 0x1000, 0x1001, 0x1300, 0x1400
SYNTAX, UNAUTHORIZED, INVALID, CONFIG, EXISTS = 0x2000, 0x2100, 0x2200, 0x2300, 0x2400
WRITE_TIMEOUT, WRITE_FAILURE = OUTCOME_UNKNOWN = 0x1100, 0x1500
Codes = tuple[Any, ...]


@dataclass(frozen=True)
class Listed:
    line: str
    # The error codes that each side may have; None stands for success.
    kula: Codes
    cassandra: Codes
    # Patterns for the message of Kula, for that of Cassandra, and for the statement's text.
    ours: str = ""
    theirs: str = ""
    text: str = ""
    # A further condition on the statement and the two answers.
    holds: Callable[[Any, Any, Any], Any] | None = None

    def fits(self, statement: Any, kula: Any, cassandra: Any) -> bool:
        searches = (self.ours, kula.message), (self.theirs, cassandra.message), (self.text, statement.text)
        if kula.error not in self.kula or cassandra.error not in self.cassandra:
            return False
        is_alike = all(re.search(pattern, text) for pattern, text in searches)
        return is_alike and (not self.holds or bool(self.holds(statement, kula, cassandra)))


def taken(line: str, code: int, theirs: str, text: str = "", holds: Any = None) -> Listed:
    """Only Kula accepts the statement."""
    return Listed(line, (None,), (code,), "", theirs, text, holds)


def refused(line: str, ours: str, text: str = "", holds: Any = None) -> Listed:
    """Only Kula refuses the statement."""
    return Listed(line, (INVALID,), (None,), ours, "", text, holds)


def names_nothing(statement: Any, *_: Any) -> bool:
    return "IN ()" in statement.text or "IN ?" in statement.text and bytes(4) in statement.values


def has_no_rows(_statement: Any, _kula: Any, cassandra: Any) -> bool:
    return not cassandra.rows


def is_not_applied(_statement: Any, _kula: Any, cassandra: Any) -> bool:
    return bool(cassandra.rows) and cassandra.rows[0][0] == b"\0"


def has_unset(statement: Any, *_: Any) -> bool:
    return UNSET in statement.values


def warns_of_refusal(_statement: Any, kula: Any, _cassandra: Any) -> bool:
    return "Cassandra refuses it" in "".join(kula.warnings)


def has_null(statement: Any, before: str) -> bool:
    """Whether a term that follows this pattern has a null or an unset value."""
    for match in re.finditer(before + r"(.*?)(?= (AND|ORDER|PER|LIMIT|GROUP|ALLOW|IF|APPLY) |;|$)", statement.text):
        first = statement.text.count("?", 0, match.start())
        values = statement.values[first : first + match[1].count("?")]
        if re.search(r"\bnull\b", match[1]) or None in values or UNSET in values:
            return True
    return False


def has_null_in_list(statement: Any, *_: Any) -> bool:
    return has_null(statement, r" IN \(")


def has_null_bound(statement: Any, *_: Any) -> bool:
    # A marker for a tuple has its nulls within.
    has_null_part = any(isinstance(value, bytes) and b"\xff" * 4 in value for value in statement.values)
    return has_null(statement, " [<>]=? ") or has_null_part and bool(re.search(r"\) [<>]=? \?", statement.text))


ANY_ANSWER = None, INVALID, SYNTAX, CONFIG, FUNCTION
NOT_REFUSED = None, *OUTCOME_UNKNOWN
EXCEPTION = "fails with an exception"
BYTES = "a number in place of a date, time, blob, tuple or address"
MALFORMED = "bytes that are no value of their type"
NULL_PART = "a null or unset element of a collection"
NULL_BOUND = "null as a bound or in a filter's `IN`"
NO_ROW = "a statement that names no row"
ORDERED_IN = "paged `ORDER BY` with `IN` on the partition key"
SYSTEM = "a change of a system keyspace"
MISSING = "These features are refused with K1204"

REFUSED = [
    refused(MISSING, "(DROP COMPACT STORAGE|Java class) are not in Kula yet"),
    refused("numeric overflow", "the result does not fit its type"),
    refused("numeric overflow", "a point in time: the result is out of range", "^SELECT a_int - a_duration "),
    refused("NaN or an infinity as an integer", "the result is no number"),
    refused(BYTES, r"has type (int|bigint), and (date|time|time(stamp|uuid)|frozen<tuple.*|blob) is|floor.int, "),
    refused(BYTES, "type (int|bigint) cannot be cast", r"(?i)cast\(\w+ AS (date|time|timestamp)\)"),
    refused(BYTES, "type (date|timestamp) has no negative"),
    refused(BYTES, "is no value of type (date|time)|no value of type time", r"a_(date|time) = (- 1|-0) "),
    refused(BYTES, "has type text, and frozen<tuple|(date|text) and d.* not ty"),
    Listed(BYTES, (INVALID, FUNCTION), (None,), r'"\d+(\.\d+)?" is no value of type inet'),
    refused(MALFORMED, "a blob: .* type (decimal|duration)"),
    Listed(MALFORMED, (INVALID,), NOT_REFUSED, "has type blob, and tinyint is needed"),
    refused(MALFORMED, "has type (text|vector with)", r"^SELECT (\(vec.*)?[\[{]v"),
    refused(NULL_PART, "has no null within|the type of null", r"^SELECT (\w+\()?[\[{(]|fl = "),
    refused(NULL_PART, "a part of a value cannot be unset"),
    refused("a tuple with fewer values than its columns", "are parts of the key and cannot be null", r"\(a, b\)"),
    refused(NULL_BOUND, "cannot be (null|unset)", holds=has_null_bound),
    Listed(NULL_BOUND, (INVALID,), OUTCOME_UNKNOWN, "of the key and cannot be null", holds=has_null_bound),
    refused(NULL_BOUND, "cannot be null", "FILTERING", has_null_in_list),
    refused("null as an amount", "the amount for .* cannot be null"),
    refused("a null that cannot be compared", "is compared with (null|an unset)", "", is_not_applied),
    refused("a null that cannot be compared", "needs a key or an index that", "", is_not_applied),
    refused("an unset value or a null", "needs a key or an index that", r" IF .*\[\?\]", has_unset),
    refused("`DELETE` of a cell without its whole key", "cells belong to single rows", r"^(?=.* IF ).* DELETE [sva]"),
    refused("a position in a list that its statement has shortened", "no element at", r"= (\w+) - .*, \1\["),
    refused("`min` and `max` of durations", r"(min|max)\(.*duration.*\) does not exist"),
    refused("a duration or a counter within", "cannot stand within a (set|vector)|vector<duration, 2> have no order"),
    refused("a write at `SERIAL`", "are no consistency of a write"),
    Listed("a condition whose level cannot be met", (UNAVAILABLE,), (None,), holds=is_not_applied),
    refused("`DISTINCT` of a value", "belongs to single rows", "^SELECT DISTINCT .* FROM flat "),
    refused(SYSTEM, "can only be read", "^UPDATE system_schema"),
    Listed(SYSTEM, (UNAUTHORIZED,), (None, INVALID, SYNTAX), "belongs to the system"),
    refused("`cdc` on a materialized view", "a view has no change feed"),
    refused("`c = null` in a view's filter", "of the key and cannot be null", "^CREATE MATERIALIZED VIEW .* = null "),
    Listed("other algorithms of `mask_hash`", (INVALID,), (None,), "takes the algorithms", "",
           r"mask_hash\(.*'(MD2|SHA-224|SHA-512/224|SHA3-256|nothing)'"),
    Listed("a test of a masked column", (UNAUTHORIZED,), (None,), "d_plain lacks the permission SELECT_MASKED", "",
           r"UPDATE (p .* IF v =|q .* IF) |^SELECT (writetime|ttl)\([sm]\b"),
    Listed("`writetime` or `ttl` of a collection or user type that is not frozen", (UNAUTHORIZED,), (None,),
           "d_plain lacks the permission SELECT_MASKED", "", r"^SELECT writetime\(u(\.x)?\) FROM p$"),
    refused("A mask whose padding is not one character", "takes one character as its padding",
            r"^(CREATE|ALTER) TABLE .* MASKED WITH mask_inner\(1, 1, '##'\)"),
    refused("a padding that is no ASCII for an `ascii` value", r"arg3\(system\.mask_(inner|outer)\).*no byte above 127",
            r"^SELECT mask_(inner|outer)\(a_ascii, "),
    Listed("changing a mask or creating a view", (UNAUTHORIZED,), (None,), "d_all lacks the permission UNMASK", "",
           "^(ALTER TABLE p ALTER .*MASKED|CREATE MATERIALIZED VIEW .* FROM p )"),
    refused("a grant on `system_auth` or `system_views`", "takes no grants"),
    refused(NO_ROW, "cannot be (null|unset)|needs = or IN|key is not empty", holds=names_nothing),
    refused(NO_ROW, "the key: a partition key is not empty", "^SELECT.* (>=? .* <=?|BETWEEN) ", has_no_rows),
    refused(ORDERED_IN, "cannot be paged", holds=has_no_rows),
    Listed("applications must prepare their statements again", (OTHER_ID,), (None,), "other types"),
]

BY_CHANCE = "/* by the types of its quotients one of "
COMPUTED = "/* computed */ "
INNER_QUOTIENT = "a quotient within a sum or product"
UNTYPED = "a term whose type Cassandra cannot infer"
HINT = "a hint of another type with the same bytes"
DESCENDING = "`CONTAINS`, `cast` and collection functions on a descending column"
LEVEL = "a level that Cassandra does not support for a statement"
SIX = "the additions of Cassandra 6"
HIDDEN = "`INSERT JSON`, a conditional `DELETE` of a row, and views"
ACCEPTED = [
    taken(UNTYPED, INVALID, "Cannot infer type|Ambiguous (call|negation|'.' op)|none of its type signatures.*cast_as_"),
    taken(UNTYPED, INVALID, "cannot be passed as argument 0 of function system.count|cannot be cast to varchar"),
    taken(UNTYPED, INVALID, "cannot assign result of function system.map_"),
    taken(UNTYPED, INVALID, "Invalid tuple lit", r"([=<>]|BETWEEN) \(|IN \(\(|VALUES .*[ (]\("),
    taken("a computed `bigint` as the change of a counter", INVALID,
          r"\(type counter\)|'\+' operation is not supported", r"SET n = n [-+] "),
    taken(INNER_QUOTIENT, FUNCTION, "by zero", re.escape(BY_CHANCE)),
    taken(HINT, INVALID, "varint|not supported between .smallint", r"(?is)each_varint .*\(smallint\)"),
    taken("a hinted timestamp plus a number", INVALID, "Invalid STRING constant .* of type bigint",
          r"(?i)\(timestamp\) '"),
    taken("a cast of a text plus a marker", INVALID, "Unable to parse a date/time",
          r"(?is)each_text .*cast\(\('\w+'[\s/*]*\+[\s/*]*\?\)"),
    taken("a sum of texts that are not all ASCII", INVALID, "Invalid ASCII character", r"(?s)each_text .*\+"),
    taken(HINT, INVALID, r"Cannot assign value \("),
    taken(HINT, INVALID, "Invalid .* constant", r"a_(blob|bigint|varint) = \([a-z]"),
    taken("a marker within a collection literal", INVALID, "not supported inside collection literals"),
    taken("a marker within a collection literal", INVALID, r"Value for a map \w+ has to be .* was: '.*(\?|\(set<)"),
    taken("`l[0]` in a selection", INVALID, "Element selection is only allowed on sets and maps"),
    taken("`m[null]`", INVALID, "^Invalid (null|unset) value for (element|slice) selection"),
    taken("`SET c[?] = ?` with an unset", INVALID, "[Ll]ist index|element on a list|map key", r"\] = ", has_unset),
    taken("an unset marker in a selection", INVALID, "Invalid unset value for argument in call to function max"),
    taken("`v - 3` under a condition", INVALID, "Invalid operation .* for non ", r"(-=|= \w+ - ).* IF "),
    taken("`v -1`", SYNTAX, "", "SELECT v -1"),
    taken("a comment at the very end", SYNTAX, "", "(--|//) a$"),
    taken("a function or hint in place of a tuple", SYNTAX, "", r"\(c, d\) (>=|IN) "),
    taken("a function's name with other underscores", INVALID, "Unknown function '(a_b_s|countrows)'"),
    taken("a timestamp plus nanoseconds", FUNCTION, "must have a millisecond precision"),
    taken("`1e400`", SYNTAX, "NumberFormatException", "1e400"),
    taken("a `time` without seconds", INVALID, "", r"a_time = '\d+:\d+' "),
    Listed("a small integer as a timestamp", (None,), (INVALID, FUNCTION), "", "timestamp value, but got a Int"),
    taken(DESCENDING, INVALID, r"(argument|non-(collection|map) column) c\d"),
    taken(DESCENDING, INVALID, "system.cast_as|be cast to blob", r"cast\(c\d"),
    taken("`!=` and `NOT IN` on a duration", INVALID, "not supported on .*duration", "!=|NOT IN"),
    taken("a filter by bounds of several columns", INVALID, "Multi-column slice restrictions cannot be used"),
    taken("a filter beside an index on a part of the key", READ_FAILURE, "", "FROM legacy .* ALLOW FILTERING"),
    taken("`ORDER BY` beside a range of an indexed", INVALID, "ORDER BY with 2ndary", r" [<>]=? .* ALLOW FILTERING"),
    taken(ORDERED_IN, INVALID, "Cannot page queries with both ORDER BY"),
    taken(ORDERED_IN, INVALID, "DISTINCT", " IN .* ORDER BY"),
    taken(NO_ROW, INVALID, "(null|unset) value", holds=names_nothing),
    taken("`IN` that names one row", INVALID, "IN on the", "^BEGIN.* IF "),
    taken("`SET l[0] = 1` in a row without a condition", INVALID, "on a list which is null", "^BEGIN.* IF "),
    taken("an empty counter batch with a timestamp", INVALID, "custom timestamp for counter BATCH", r"\d APPLY BATCH$"),
    taken("a batch above 50 KiB", INVALID, "Batch too large"),
    taken(LEVEL, INVALID, "ANY|EACH_QUORUM not compatible|may only be requested for one partition at a time"),
    taken(LEVEL, UNAVAILABLE, "", "FROM system.local"),
    taken("a request's keyspace that does not exist", INVALID, "Keyspace 'nowhere'", "", lambda it, *_: it.keyspace),
    taken("a page of groups", OVERFULL, "", "(DISTINCT| IN) .* GROUP BY"),
    Listed("`CREATE SCHEMA`", (None, EXISTS), (SYNTAX,), text="^CREATE SCHEMA"),
    taken("a reserved name for a type", SYNTAX, "", r"^CREATE TYPE \w+ \((?!.*,)"),
    taken("a repeated key in an option", SYNTAX, "Multiple definition for property"),
    taken("`read_repair_chance`", SYNTAX, "Unknown property '(dclocal_)?read_repair_chance"),
    taken("old spellings", INVALID, "Unknown function", "(?i)dateof|unixtimestampof"),
    taken("empty `OPTIONS`", INVALID, "Cannot specify options for a non-CUSTOM", "OPTIONS = {}$"),
    taken("an SAI on a column with any name", INVALID, "contains non-alphanumeric", "^CREATE INDEX"),
    taken("`frozen` in a dropped function's signature", INVALID, "cannot be frozen; remove frozen", "^DROP .* IF EX"),
    taken("A dropped column can be added again", INVALID, "previously dropped|Cannot drop non-frozen column"),
    taken("renames that reuse a name", INVALID, "Undefined column name|already exists", "^ALTER TABLE .* RENAME "),
    taken("dropping a column that no view of its table has", INVALID, "Cannot drop column .* with materialized views"),
    taken("`gc_grace_seconds = 0` on a view or its table", INVALID, "materialized view.* (of|to) 0, since this value"),
    Listed("gets a warning where Cassandra refuses it", (None,), (CONFIG, SYNTAX, INVALID), holds=warns_of_refusal),
    taken("a password that is changed twice", OVERLOADED, "can only be changed every"),
    taken("`ACCESS TO ALL DATACENTERS`", INVALID, "not supported by AllowAllNetworkAuthorizer", "TO ALL DATA"),
    taken("a role that is granted or revoked twice", INVALID, "is (not )?a member of"),
    taken("`LIST` on a resource that does not exist", INVALID, "doesn't exist", "^LIST "),
    Listed("any grant on functions or MBeans", (None,), (SYNTAX, INVALID), text="^GRANT .* ON (ALL )?(FUNCTION|MBEAN)"),
    taken(HIDDEN, INVALID, "Undefined column name column1", "^INSERT INTO flat JSON "),
    taken(HIDDEN, INVALID, "DELETE statements must restrict all PRIMARY KEY", "^DELETE FROM flat .* IF "),
    taken(HIDDEN, INVALID, "Cannot include static column", "^CREATE MATERIALIZED VIEW .* FROM flat "),
]

FORM = "a wrong type, a tuple of columns beside a single value"
DEFINITION = "a wrong definition"
SEVERAL_FAULTS = "a statement with several faults"
OTHER_CODES = [
    Listed(EXCEPTION, ANY_ANSWER, (SERVER_ERROR,)),
    # The one replica has an exception, as at a group that ends in a range tombstone, or NaN in an indexed vector.
    Listed(EXCEPTION, (None,), (READ_FAILURE, WRITE_FAILURE), "", "1 failures: UNKNOWN"),
    Listed(EXCEPTION, (INVALID,), (READ_FAILURE,), "takes no time before its start", "1 failures: UNKNOWN", "GROUP BY"),
    # Cassandra rejects some of its own paging states of protocol 3.
    Listed(EXCEPTION, (None,), (PROTOCOL_ERROR,), "", "paging state"),
    Listed(EXCEPTION, (INVALID,), (SYNTAX,), "", "NumberFormatException", "1e400"),
    Listed(EXCEPTION, (INVALID,), (READ_FAILURE,), "the vector after ANN OF"),
    Listed(FORM, (INVALID,), (SYNTAX,), "", "no viable alternative", r"\((a, b|c, d)\) (IN \(|>?= )[^(]"),
    Listed(FORM, (INVALID,), (SYNTAX,), "", "no viable alternative", r"\(c, d\) (IN \(|>= )\(tuple"),
    Listed(FORM, (INVALID,), (SYNTAX,), "is no type of CQL|is a type of CQL|can be frozen|by a Java class"),
    Listed(DEFINITION, (SYNTAX,), (INVALID,), "found `-`", "", "^CREATE "),
    Listed(DEFINITION, (CONFIG,), (INVALID,), 'a keyspace needs one|not "LocalStrategy"|no custom index .legacy_local'),
    Listed(DEFINITION, (INVALID,), (CONFIG,), "a name in quotes is made of|is a counter, and the others are not"),
    Listed("a permission that does not apply", (INVALID,), (SYNTAX,), "does not apply to|are not in Kula yet", "",
           "^(GRANT|REVOKE|CREATE ROLE) "),
    Listed("`fromJson` of a wrong `duration`", (FUNCTION,), (INVALID,), "", "to a duration"),
    # Kula checks the level of a driver's batch before it parses the statements.
    Listed(SEVERAL_FAULTS, (INVALID,), (SYNTAX, FUNCTION), "are no consistency of a write"),
    Listed(SEVERAL_FAULTS, (INVALID,), (SYNTAX,), "", "Multiple incompatible setting"),
]
# Beside Cassandra 6, a run takes these rules out of `LISTED`.
BEFORE_SIX = [
    taken(SIX, INVALID, "LIKE restriction|Unsupported \"!=\" relation|Unknown function '(octet_)?length'"),
    taken(SIX, SYNTAX, "", " (BETWEEN|NOT IN|NOT CONTAINS) "),
    Listed(SIX, (INVALID,), (SYNTAX,), "add ALLOW FILTERING", "", " NOT IN "),
]
LISTED = REFUSED + ACCEPTED + OTHER_CODES + BEFORE_SIX


def line_of(statement: Any, kula: Any, cassandra: Any) -> str | None:
    if line := next((listed.line for listed in LISTED if listed.fits(statement, kula, cassandra)), None):
        return line
    if None in (kula.error, cassandra.error):
        return None
    # Each of two errors may be a listed one, or a division by zero in a statement that the other refuses as listed.
    of_kula = kula.error == FUNCTION or line_of(statement, kula, replace(cassandra, error=None))
    of_cassandra = cassandra.error == FUNCTION or line_of(statement, replace(kula, error=None), cassandra)
    return SEVERAL_FAULTS if of_kula and of_cassandra else None


def undocumented(lines: Iterable[str]) -> set[str]:
    docs = Path(__file__).parents[2] / "docs"
    pages = ("develop/cql.md", "reference/cql-differences.md")
    text = "".join((docs / page).read_text(encoding="utf-8") for page in pages)
    return {line for line in lines if line not in text}

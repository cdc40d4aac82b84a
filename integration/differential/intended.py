"""The differences that `docs/cql.md` lists as intended. Each rule is as narrow as the answers allow."""

import re
from dataclasses import replace

SERVER_ERROR, FUNCTION_FAILURE, INVALID = 0x0000, 0x1400, 0x2200
DECIMAL, DOUBLE, FLOAT, VARINT, TIMEUUID = "0x6", "0x7", "0x8", "0xe", "0xf"


def intended(statement, kula, cassandra):
    """The name of the intended difference between two answers; None if there is none."""
    if kula.error != cassandra.error:
        return of_errors(statement, kula, cassandra)
    if kula.key_markers != cassandra.key_markers:
        if not re.search(r"BATCH| IN |FILTERING", statement.text):
            return None
        kula = replace(kula, key_markers=cassandra.key_markers)
        if kula == cassandra:
            return "routing of statements without a single partition"
    unescaped = [(name.replace("''", "'"), type) for name, type in kula.columns]
    if replace(kula, columns=unescaped) == cassandra:
        return "quotes in the name of a column"
    timeuuids = [(name, TIMEUUID if type == "LegacyTimeUUIDType" else type) for name, type in cassandra.columns]
    if replace(cassandra, columns=timeuuids) == kula:
        return "the least and greatest timeuuid is a timeuuid"
    is_about_schema = re.search("DESCRIBE|system_schema", statement.text)
    if is_about_schema and "tuple<" in str(kula.rows) and thawed(kula) == thawed(cassandra):
        return "a tuple is shown without frozen<>"
    if replace(kula, rows=cassandra.rows) == cassandra and len(kula.rows) == len(cassandra.rows):
        pairs = zip(kula.rows, cassandra.rows)
        columns = {kula.columns[at] for a, b in pairs for at in range(len(a)) if a[at] != b[at]}
        if all(has_other_digits(*column) for column in columns):
            return "digits of computed numbers"
    return None


def of_errors(statement, kula, cassandra):
    if cassandra.error == SERVER_ERROR:
        return "Cassandra fails with an exception"
    if kula.error == INVALID and cassandra.error == FUNCTION_FAILURE:
        return "a function that fails is an invalid request"
    if kula.error == INVALID and cassandra.error is None:
        if re.search("the result does not fit its type|the result is no number", kula.message):
            return "a number that does not fit is refused"
        if re.search(r"(min|max)\(.*duration.*\) does not exist", kula.message):
            return "durations have no least and greatest"
        if "cannot be paged" in kula.message and not cassandra.rows:
            return "ORDER BY with IN"
        if re.search("cannot be (null|unset)", kula.message) and re.search("[<>]", statement.text):
            return "a bound is never null"
        if re.search("cannot be null|needs = or IN", kula.message) and names_nothing(statement):
            return "values of a statement that names no row"
        if "token: a partition key is not empty" in kula.message:
            return "an empty key has no token"
    if kula.error is None and re.search("(null|unset) value", cassandra.message) and names_nothing(statement):
        return "values of a statement that names no row"
    if kula.error is None and re.search(r"(argument|non-collection column) c\d", cassandra.message):
        return "functions and CONTAINS take descending columns"
    if kula.error is None and "system.cast_as" in cassandra.message and re.search(r"cast\(c\d", statement.text):
        return "functions and CONTAINS take descending columns"
    if kula.error is None and "Cannot page queries with both ORDER BY" in cassandra.message:
        return "ORDER BY with IN"
    if kula.error is None and "DISTINCT" in cassandra.message and re.search(" IN .* ORDER BY", statement.text):
        return "ORDER BY with IN"
    return None


def thawed(answer):
    return re.sub("frozen<|>", "", str((answer.columns, answer.rows)))


def names_nothing(statement):
    return "IN ()" in statement.text or "IN ?" in statement.text and bytes(4) in statement.values


def has_other_digits(name, type):
    if name.startswith("system.avg("):
        return type in (DECIMAL, VARINT)
    if name.startswith("system.sum("):
        return type == DECIMAL
    if name.startswith("system.round("):
        return type in (DECIMAL, DOUBLE, FLOAT)
    return type == DECIMAL and re.search("^-| [-+*/%] ", name)

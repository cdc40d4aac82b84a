"""The differences that `docs/cql.md` lists as intended. Each rule is as narrow as the answers allow."""

import re
import struct
from dataclasses import replace
from decimal import Decimal
from math import isclose, isnan

from listed import line_of
from protocol import OVERFULL, UNSET, elements, sized

SERVER_ERROR, FUNCTION_FAILURE, INVALID = 0x0000, 0x1400, 0x2200
PROTOCOL_ERROR, READ_FAILURE = 0x000A, 0x1300
OUTCOME_UNKNOWN = 0x1100, 0x1500  # a write's timeout and failure
DECIMAL, DOUBLE, FLOAT, VARINT, TIMEUUID, DATE = "0x6", "0x7", "0x8", "0xe", "0xf", "0x11"
EPOCH_DAY = 2**31


def intended(statement, kula, cassandra):
    """The name of the intended difference between two answers; None if there is none."""
    if kula.error != cassandra.error:
        return line_of(statement, kula, cassandra) or of_errors(statement, kula, cassandra)
    # One answer may have several differences, so each rule takes away its own and leaves the rest.
    for name, rule in RULES.items():
        kula, cassandra = rule(statement, kula, cassandra)
        if kula == cassandra:
            return name
    return None


def routing(statement, kula, cassandra):
    if re.search(r"BATCH| IN |FILTERING| p\d [<>]", statement.text):
        kula = replace(kula, key_markers=cassandra.key_markers)
    return kula, cassandra


def of_names(is_intended):
    """A rule about the names of columns. `is_intended` takes Kula's name and Cassandra's."""
    def rule(_, kula, cassandra):
        if len(kula.columns) != len(cassandra.columns):
            return kula, cassandra
        pairs = zip(kula.columns, cassandra.columns)
        columns = [(other if is_intended(name, other) else name, type) for (name, type), (other, _) in pairs]
        return replace(kula, columns=columns), cassandra

    return rule


def timeuuids(_, kula, cassandra):
    columns = [(name, TIMEUUID if type == "LegacyTimeUUIDType" else type) for name, type in cassandra.columns]
    return kula, replace(cassandra, columns=columns)


def tuples(statement, kula, cassandra):
    is_about_schema = re.search("DESCRIBE|system_schema", statement.text)
    if is_about_schema and re.search("tuple<|vector<frozen", str(kula.rows)) and thawed(kula) == thawed(cassandra):
        kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def ignored_options(statement, *answers):
    forms = rb"(?<=bloom_filter_fp_chance = )0\.0?1(?=.*Leveled)|(?<=\d)(PERCENTILE|p)(?=')"
    if not statement.text.startswith("DESCRIBE TABLE o"):
        return answers
    return [replace(a, rows=[[re.sub(forms, b"", value, flags=re.S) for value in row] for row in a.rows]) for a in answers]


def described_indexes(statement, *answers):
    if not statement.text.startswith("DESCRIBE TABLE"):
        return answers
    return [replace(answer, rows=answer.rows[:1] + sorted(answer.rows[1:])) for answer in answers]


def has_other_rounding(name, type, *values):
    if not name.startswith("system.similarity_"):
        return False
    return isclose(*(struct.unpack(">f", value)[0] for value in values), rel_tol=1e-5, abs_tol=1e-5)


def selection_markers(_, kula, cassandra):
    pairs = zip(kula.markers, cassandra.markers)
    markers = [(other if other == "[selection]" else name, type) for (name, type), (other, _) in pairs]
    return replace(kula, markers=markers + kula.markers[len(markers) :]), cassandra


def json_spelling(_, *answers):
    def plain(text):
        return re.sub("(system.(?:to|from))_json", r"\1json", text)

    def respelt(answer):
        is_json = answer.columns[:1] == [("[json]", "0xd")]
        return replace(
            answer,
            markers=[(plain(name), type) for name, type in answer.markers],
            columns=[(plain(name), type) for name, type in answer.columns],
            rows=[[plain(row[0].decode()).encode()] for row in answer.rows] if is_json else answer.rows,
        )

    return [respelt(answer) for answer in answers]


def json_decimals(statement, kula, cassandra):
    if statement.text.startswith("SELECT j_decimal, toJson") and kula.rows and cassandra.rows:
        if kula.rows[0][0] and cassandra.rows[0][0] and float(kula.rows[0][1]) == float(cassandra.rows[0][1]):
            kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def inet_ranges(statement, kula, cassandra):
    if re.search("FROM ranged WHERE r_inet [<>]", statement.text):
        kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def is_padded_varint(name, type, *values):
    kula, cassandra = (int.from_bytes(value, "big", signed=True) for value in values)
    return name == "a_varint" and kula == cassandra and len(values[0]) < len(values[1])


def of_values(is_intended):
    """A rule about single values. `is_intended` takes a column's name and type, Kula's value and Cassandra's."""
    def rule(_, kula, cassandra):
        if kula.columns != cassandra.columns or len(kula.rows) != len(cassandra.rows):
            return kula, cassandra
        rows = [
            [b if a and b and a != b and is_intended(*column, a, b) else a for column, a, b in zip(kula.columns, *pair)]
            for pair in zip(kula.rows, cassandra.rows)
        ]
        return replace(kula, rows=rows), cassandra

    return rule


def of_errors(statement, kula, cassandra):
    if cassandra.error == SERVER_ERROR:
        return "Cassandra fails with an exception"
    # Cassandra fails on groups that end within a range tombstone, and rejects some of its own states of protocol 3.
    if kula.error is None and cassandra.error == READ_FAILURE and " GROUP BY " in statement.text:
        return "Cassandra fails with an exception"
    if "does not fit its type" in kula.message and cassandra.error == READ_FAILURE and " GROUP BY " in statement.text:
        return "Cassandra fails with an exception"
    if kula.error is None and "Multi-column slice restrictions cannot be used" in cassandra.message:
        return "bounds of several columns go with an index"
    if kula.error is None and cassandra.error == OVERFULL and re.search(" IN .* GROUP BY ", statement.text):
        return "a page of groups keeps its size"
    if kula.error is None and "on a list which is null" in cassandra.message and re.match("BEGIN.* IF ", statement.text):
        return "a conditional batch sees the lists of rows without a condition"
    if kula.error is None and cassandra.error == PROTOCOL_ERROR and "paging state" in cassandra.message:
        return "Cassandra fails with an exception"
    if "NumberFormatException" in cassandra.message and "1e400" in statement.text:
        return "Cassandra fails with an exception"
    if kula.error is None and re.search(r"a_(blob|bigint|varint) = \([a-z]|a_time = '\d+:\d+' ", statement.text):
        return "further hints and spellings are accepted"
    if kula.error == INVALID and cassandra.error is None:
        if re.search(r"a_inet = '\d+(\.\d+)?' |a_(blob|date|time) = (- 1|-0|\(bigint\))|int [-+] a_duration", statement.text):
            return "a number is no address, blob or time"
    if kula.error is None and "LIKE restriction" in cassandra.message and re.search(r"LIKE '[^%']+%'", statement.text):
        return "an index on text serves LIKE with a prefix"
    if kula.error == INVALID and cassandra.error == READ_FAILURE and re.search(r"ANN OF \[(0, 0|NaN)", statement.text):
        return "a vector without a similarity is an invalid request"
    if kula.error is None and "representation of a timestamp value, but got a Integer" in cassandra.message:
        return "a small integer of JSON is a timestamp"
    if kula.error == FUNCTION_FAILURE and cassandra.error == INVALID and "to a duration" in cassandra.message:
        return "fromJson of a wrong duration is a failure of the function"
    if cassandra.error is None and '"1" is no value of type inet' in kula.message:
        return "a number is no address, blob or time"
    if kula.error == INVALID and "Multiple incompatible setting" in cassandra.message:
        return "another of several faults is reported"
    if kula.error == INVALID and cassandra.error == FUNCTION_FAILURE:
        return "a function that fails is an invalid request"
    if "has type blob, and tinyint is needed" in kula.message and cassandra.error in (None, *OUTCOME_UNKNOWN):
        return "a blob is no tinyint"
    if kula.error == INVALID and cassandra.error in OUTCOME_UNKNOWN:
        if "part of the key and cannot be null" in kula.message and re.search("DELETE FROM [^;]*[<>]", statement.text):
            return "a bound is never null"
    if kula.error == INVALID and cassandra.error is None:
        if re.search("the result does not fit its type|the result is no number", kula.message):
            return "a number that does not fit is refused"
        if re.search(r"(min|max)\(.*duration.*\) does not exist", kula.message):
            return "durations have no least and greatest"
        if "cannot be paged" in kula.message and not cassandra.rows:
            return "ORDER BY with IN"
        if re.search("cannot be (null|unset)", kula.message) and re.search("[<>]", statement.text):
            return "a bound is never null"
        if "cannot be null" in kula.message and "FILTERING" in statement.text and has_null_in_list(statement):
            return "a filter's IN has no null"
        if re.search("cannot be (null|unset)|needs = or IN|key is not empty", kula.message) and names_nothing(statement):
            return "values of a statement that names no row"
        if "token: a partition key is not empty" in kula.message:
            return "an empty key has no token"
        if "the key: a partition key is not empty" in kula.message and has_two_bounds(statement):
            return "values of a statement that names no row"
    if re.search("is compared with (null|an unset)|needs a key or an index that", kula.message) and cassandra.rows:
        if cassandra.rows[0][0] == b"\0":
            return "every comparison after IF is checked"
    if "cells belong to single rows" in kula.message and cassandra.rows and re.match(r"BEGIN.* DELETE [sva]\d", statement.text):
        return "a conditional batch deletes cells of single rows only"
    if kula.error is None and "IN on the" in cassandra.message and statement.text.startswith("BEGIN"):
        return "an IN that names one row stands in a conditional batch"
    if kula.error is None and "Cassandra refuses it" in "".join(kula.warnings):
        return "a wrong option without effect gets a warning"
    if kula.error is None and "] = ?" in statement.text and UNSET in statement.values:
        if re.search("[Ll]ist index|element on a list|map key", cassandra.message):
            return "the key of an unset element is not checked"
    if kula.error is None and re.search("(null|unset) value", cassandra.message) and names_nothing(statement):
        return "values of a statement that names no row"
    if kula.error is None and re.search(r"(argument|non-(collection|map) column) c\d", cassandra.message):
        return "functions and CONTAINS take descending columns"
    if kula.error is None and "system.cast_as" in cassandra.message and re.search(r"cast\(c\d", statement.text):
        return "functions and CONTAINS take descending columns"
    if kula.error is None and "be cast to blob" in cassandra.message and re.search(r"cast\(c\w+ AS blob", statement.text):
        return "functions and CONTAINS take descending columns"
    if cassandra.error is None and "no element at" in kula.message and re.search(r"= (\w+) - .*, \1\[", statement.text):
        return "a removed element has no position"
    if kula.error is None and re.match("Invalid (null|unset) value for (element|slice) selection", cassandra.message):
        return "the element at null is null"
    if kula.error is None and "Cannot page queries with both ORDER BY" in cassandra.message:
        return "ORDER BY with IN"
    if kula.error is None and "DISTINCT" in cassandra.message and re.search(" IN .* ORDER BY", statement.text):
        return "ORDER BY with IN"
    return None


def thawed(answer):
    return re.sub("frozen<|>", "", str((answer.columns, answer.rows)))


def has_two_bounds(statement):
    return statement.text.startswith("SELECT") and re.search(" >=? .* <=? ", statement.text)


def names_nothing(statement):
    return "IN ()" in statement.text or "IN ?" in statement.text and bytes(4) in statement.values


def has_doubled_quotes(kula, cassandra):
    return re.sub(r"(?<=\w)''(?=\w)", "'", kula) == cassandra


def is_cast_to_own_type(kula, cassandra):
    return re.fullmatch(r"c\d+r*", kula) and cassandra.startswith(f"cast({kula} as ")


def has_empty_for_null(name, type, kula, cassandra):
    is_list_of_dates = name.startswith(("ttl(", "writetime(")) and type.startswith("list")
    return is_list_of_dates and [value or None for value in elements(kula)] == elements(cassandra)


def is_day_before(name, type, kula, cassandra):
    day, other = int.from_bytes(kula, "big"), int.from_bytes(cassandra, "big")
    is_converted = type in (DATE, "SimpleDateType") and name.startswith(("system.to_date(", "cast("))
    return is_converted and day < EPOCH_DAY and other == day + 1


def has_other_nan(name, type, *values):
    if type not in (DOUBLE, FLOAT) or not name.startswith(("system.sum(", "system.avg(")):
        return False
    return all(isnan(struct.unpack(">d" if type == DOUBLE else ">f", value)[0]) for value in values)


def has_null_in_list(statement):
    for match in re.finditer(r" IN \((.*?)\)(?= AND | ORDER | PER | LIMIT | ALLOW )", statement.text):
        first = statement.text.count("?", 0, match.start())
        values = statement.values[first : first + match[1].count("?")]
        if "null" in match[1].split(", ") or None in values or UNSET in values:
            return True
    return False


def decimal_of(value):
    return Decimal(int.from_bytes(value[4:], "big", signed=True)).scaleb(-int.from_bytes(value[:4], "big", signed=True))


def has_other_digits(name, type, *values):
    if name.startswith("system.avg("):
        return type in (DECIMAL, VARINT)
    if name.startswith("system.round("):
        return type in (DECIMAL, DOUBLE, FLOAT)
    # Cassandra turns an operand of another type into a decimal by way of a double, which can change a remainder entirely.
    if type == DECIMAL and re.search(" [-+*/%] ", name):
        return " % " in name or isclose(*map(decimal_of, values), rel_tol=1e-12)
    return False


def slice_beside_element(statement, kula, cassandra):
    def without_values(value):
        parts = list(elements((2 * int.from_bytes(value[:4], "big")).to_bytes(4, "big") + value[4:]))
        return value[:4] + b"".join(sized(key) + sized(b"") for key in parts[::2])

    for index, (name, type) in enumerate(kula.columns):
        if ".." in name and type.startswith("map") and statement.text.count(name.partition("[")[0] + "[") > 1:
            for ours, theirs in zip(kula.rows, cassandra.rows):
                if ours[index] and theirs[index] == without_values(ours[index]):
                    theirs[index] = ours[index]
    return kula, cassandra


def own_warnings(_, kula, cassandra):
    if kula.warnings and all(re.search("has no effect|rows of .* to return", text) for text in kula.warnings):
        kula = replace(kula, has_warning=cassandra.has_warning)
    if cassandra.warnings and all(re.search("was (not|already) granted|experimental|^Top-K queries", text) for text in cassandra.warnings):
        cassandra = replace(cassandra, has_warning=kula.has_warning)
    return kula, cassandra


def last_page(_, kula, cassandra):
    return kula, replace(cassandra, ends_full=cassandra.ends_full and kula.ends_full)


def unchanged_schema(statement, kula, cassandra):
    if re.match("ALTER (KEYSPACE|TABLE) .* WITH ", statement.text) and not cassandra.change:
        kula = replace(kula, kind=cassandra.kind, change=[])
    return kula, cassandra


def listings(statement, kula, cassandra):
    if statement.text.startswith("LIST") and not kula.rows and not cassandra.columns:
        return cassandra, cassandra
    if statement.text.startswith("LIST") and cassandra.rows:
        cassandra = replace(cassandra, rows=[row for row in cassandra.rows if b"MASK" not in row[-1]])
    return kula, cassandra


def replication_class(statement, kula, cassandra):
    if statement.text.startswith("DESC"):
        rows = [[value and value.replace(b"org.apache.cassandra.locator.", b"") for value in row] for row in kula.rows]
        kula = replace(kula, rows=rows) if rows == cassandra.rows else kula
    return kula, cassandra


def computed_columns(statement, kula, cassandra):
    """Names and types of selected terms that have a cast, a marker or a literal of text, and unset ones."""
    if re.match(r"SELECT (\w+, )?.*(CAST\(\(|\[.*(\?|:named|\(int\)|\+|\()|'|\(null|\(\?).* FROM (t\d+|crossed|f) WHERE k = \d", statement.text):
        kinds = [[type.replace("0x1", "0xd") for _, type in answer.columns] for answer in (kula, cassandra)]
        kula = replace(kula, columns=cassandra.columns) if kinds[0] == kinds[1] else kula
    if re.match(r"SELECT \w, \(.*\) \? FROM", statement.text) and statement.values == [UNSET]:
        cassandra = replace(cassandra, rows=[[row[0], row[1] or None] for row in cassandra.rows])
    return kula, cassandra


def argument_markers(statement, kula, cassandra):
    if len(kula.markers) == len(cassandra.markers):
        pairs = zip(kula.markers, cassandra.markers)
        is_inner = re.compile(r"arg\d\(system\.(cast_as|_)").match
        kula = replace(kula, markers=[theirs if is_inner(theirs[0]) else ours for ours, theirs in pairs])
    return kula, cassandra


def has_other_logarithm(name, type, *values):
    return type == DECIMAL and re.match(r"system\.(exp|log)", name) and isclose(*map(decimal_of, values), rel_tol=1e-12)


def missed_by_index(statement, kula, cassandra):
    if re.search("FROM sai WHERE .*c CONTAINS", statement.text) and not cassandra.rows:
        kula = replace(kula, rows=[])
    return kula, cassandra


RULES = {
    "warnings that only one of the two has": own_warnings,
    "a full page has a paging state": last_page,
    "an ALTER that changes nothing": unchanged_schema,
    "LIST without rows, or with permissions for masks": listings,
    "the class of a replication strategy has its package": replication_class,
    "the name or text type of a computed column": computed_columns,
    "a marker in a cast or beside an operator": argument_markers,
    "exp and log of a decimal": of_values(has_other_logarithm),
    "Cassandra's SAI misses rows that filtering finds": missed_by_index,
    "a slice of a map keeps its values beside an element": slice_beside_element,
    "routing of statements without a single partition": routing,
    "quotes in the name of a column": of_names(has_doubled_quotes),
    "functions and CONTAINS take descending columns": of_names(is_cast_to_own_type),
    "the least and greatest timeuuid is a timeuuid": timeuuids,
    "a tuple is shown without frozen<>": tuples,
    "a list of dates or TTLs has empty values for nulls": of_values(has_empty_for_null),
    "a time before 1970 has its own day": of_values(is_day_before),
    "the sign of a sum that is NaN": of_values(has_other_nan),
    "ignored options are shown in another form": ignored_options,
    "a negated varint has its shortest form": of_values(is_padded_varint),
    "digits of computed numbers": of_values(has_other_digits),
    "the order of a table's indexes": described_indexes,
    "the name of a marker in a selection": selection_markers,
    "the last digits of a similarity": of_values(has_other_rounding),
    "the spelling of toJson in a name": json_spelling,
    "a decimal of JSON keeps its digits": json_decimals,
    "an index orders addresses as filtering does": inet_ranges,
}

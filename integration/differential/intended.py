"""The differences between two results that the manual lists. `listed.py` has those between errors."""

import re
import struct
from dataclasses import replace
from decimal import Decimal
from math import isclose, isnan

from listed import BY_CHANCE, COMPUTED, INNER_QUOTIENT, LISTED, line_of
from protocol import UNSET, elements, list_of, sized

DECIMAL, DOUBLE, FLOAT, VARINT, TIMEUUID, DATE = "0x6", "0x7", "0x8", "0xe", "0xf", "0x11"
EPOCH_DAY = 2**31
GREGORIAN_DAY = EPOCH_DAY - 141_427
COLUMN_MASKS = "SELECT * FROM system_schema.column_masks "


def intended(statement, kula, cassandra):
    """The name of the intended difference between two answers; None if there is none."""
    if kula.error != cassandra.error:
        return line_of(statement, kula, cassandra)
    # One answer may have several differences, so each rule takes away its own and leaves the rest.
    for name, rule in RULES.items():
        kula, cassandra = rule(statement, kula, cassandra)
        if kula == cassandra:
            return name
    return None


def routing(statement, kula, cassandra):
    has_no_single_key = not kula.key_markers and re.search(r"\b(p\d+r*|k|p) (IN|[<>])|FILTERING", statement.text)
    if statement.text.startswith("BEGIN") or has_no_single_key:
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
    def plain(columns):
        return [(name, TIMEUUID if type == "LegacyTimeUUIDType" else type) for name, type in columns]

    return kula, replace(cassandra, columns=plain(cassandra.columns), markers=plain(cassandra.markers))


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


def is_cast_to_own_type(kula, cassandra):
    return re.fullmatch(r"c\d+r*", kula) and cassandra.startswith(f"cast({kula} as ")


def has_empty_for_null(name, type, kula, cassandra):
    is_list_of_dates = name.startswith(("ttl(", "writetime(")) and type.startswith("list")
    return is_list_of_dates and [value or None for value in elements(kula)] == elements(cassandra)


def is_day_before(name, type, kula, cassandra):
    day, other = int.from_bytes(kula, "big"), int.from_bytes(cassandra, "big")
    is_converted = type in (DATE, "SimpleDateType") and name.startswith(("system.to_date(", "cast("))
    return is_converted and day < EPOCH_DAY and other == day + 1


def has_julian_leap_day(name, type, *values):
    days = [int.from_bytes(value, "big") for value in values]
    is_shifted = type in (DATE, "SimpleDateType") and re.search(" [-+] a_duration$", name)
    return is_shifted and max(days) < GREGORIAN_DAY and abs(days[0] - days[1]) == 1


def has_other_nan(name, type, *values):
    if type not in (DOUBLE, FLOAT) or not name.startswith(("system.sum(", "system.avg(")):
        return False
    return all(isnan(struct.unpack(">d" if type == DOUBLE else ">f", value)[0]) for value in values)


def decimal_of(value):
    return Decimal(f"{int.from_bytes(value[4:], 'big', signed=True)}e{-int.from_bytes(value[:4], 'big', signed=True)}")


def is_exact_average(name, type, *values):
    """Each row's rounding is at most half a unit of the coarsest value. No table has many rows."""
    if not name.startswith("system.avg(") or type not in (DECIMAL, VARINT):
        return False
    kula, cassandra = (decimal_of(bytes(4) * (type == VARINT) + value) for value in values)
    return abs(kula - cassandra) <= (5 if type == VARINT else max(5, abs(kula) / 2))


def is_unbounded_round(name, type, kula, cassandra):
    """Cassandra rounds a double to a bigint and a float to an int, so NaN becomes 0."""
    if type not in (DOUBLE, FLOAT) or not name.startswith("system.round("):
        return False
    ours, theirs = (struct.unpack(">d" if type == DOUBLE else ">f", value)[0] for value in (kula, cassandra))
    return theirs == 0 if isnan(ours) else abs(theirs) == 2 ** (63 if type == DOUBLE else 31) < abs(ours)


def has_other_digits(name, type, *values):
    # Cassandra turns an operand of another type into a decimal by way of a double, which can change a remainder entirely.
    if type == DECIMAL and re.search(" [-+*/%] ", name) and not re.fullmatch(r"(\w+) . \1", name):
        return " % " in name or isclose(*map(decimal_of, values), rel_tol=1e-12)
    return False


def is_through_double(name, type, *values):
    """In `enumerated.py`, Cassandra computes a part of a term as a double where that matches exactly."""
    return name == "a_decimal" and type == DECIMAL and isclose(*map(decimal_of, values), rel_tol=1e-12)


def computed_decimals(statement, *answers):
    is_enumerated = " FROM each_decimal " in statement.text and COMPUTED in statement.text
    return of_values(is_through_double if is_enumerated else has_other_digits)(statement, *answers)


def slice_beside_element(statement, kula, cassandra):
    def parts(value):
        return elements((2 * int.from_bytes(value[:4], "big")).to_bytes(4, "big") + value[4:])

    def lacks_values(ours, theirs):
        pairs = enumerate(zip(parts(ours), parts(theirs)))
        return ours[:4] == theirs[:4] and all(a == b or at % 2 and not b for at, (a, b) in pairs)

    for index, (name, type) in enumerate(kula.columns):
        if ".." in name and type.startswith("map") and statement.text.count(name.partition("[")[0] + "[") > 1:
            for ours, theirs in zip(kula.rows, cassandra.rows):
                if ours[index] and theirs[index] and lacks_values(ours[index], theirs[index]):
                    theirs[index] = ours[index]
    return kula, cassandra


def own_warnings(_, kula, cassandra):
    if kula.warnings and all(re.search("has no effect|rows of .* to return|so the factor is 1", text) for text in kula.warnings):
        kula = replace(kula, has_warning=cassandra.has_warning)
    if cassandra.warnings and all(re.search("was (not|already) granted|experimental|^Top-K queries|^`USE <keyspace>` with prepared|gc_grace_seconds of 0", text) for text in cassandra.warnings):
        cassandra = replace(cassandra, has_warning=kula.has_warning)
    return kula, cassandra


def last_page(_, kula, cassandra):
    return kula, replace(cassandra, ends_full=cassandra.ends_full and kula.ends_full)


def unchanged_schema(statement, kula, cassandra):
    if re.match("ALTER (KEYSPACE|TABLE|MATERIALIZED VIEW) .* WITH ", statement.text) and not cassandra.change:
        kula = replace(kula, kind=cassandra.kind, change=[])
    return kula, cassandra


def listings(statement, kula, cassandra):
    if statement.text.startswith("LIST") and not kula.rows and not cassandra.columns:
        return cassandra, cassandra
    return kula, cassandra


def argument_markers(statement, kula, cassandra):
    if len(kula.markers) == len(cassandra.markers):
        pairs = zip(kula.markers, cassandra.markers)
        is_operand = re.search(r"(?i)[-+/]\s*(/\* \*/ )?\(?abs\(\?|abs\(\?\)\s*[-+/]|abs\(abs\(", statement.text)
        is_inner = re.compile(r"arg\d\(system\.(cast_as|_" + "|abs" * bool(is_operand) + r")|key\(\w+\.\w+\)").match
        kula = replace(kula, markers=[theirs if is_inner(theirs[0]) else ours for ours, theirs in pairs])
    return kula, cassandra


def markers_of_six(_, kula, cassandra):
    if len(kula.markers) == len(cassandra.markers):
        def renamed(name, other):
            is_of_tuple = re.fullmatch(rf"\(.*\b{re.escape(name)}\b.*\)\[\d\]", other)
            return other if is_of_tuple or name == f"value({other.partition('[')[0]})" else name

        pairs = zip(kula.markers, cassandra.markers)
        kula = replace(kula, markers=[(renamed(name, other), type) for (name, type), (other, _) in pairs])
    return kula, cassandra


def inner_quotients(statement, kula, cassandra):
    """The comment lists the results with integer and with fractional quotients, and both servers must give one of them."""
    note = re.match(re.escape(BY_CHANCE) + r"([^*]*)\*/", statement.text)
    if not note or len(kula.rows) != 1 or len(cassandra.rows) != 1:
        return kula, cassandra
    results = [float(word) for word in note[1].split()]

    def is_a_result(answer):
        (name, type), value = answer.columns[0], answer.rows[0][0]
        if name in ("count", "[applied]"):
            # The row has a 3, which these statements compare with the term.
            outcomes = {result > 3 if name == "count" else result < 3 for result in results}
            return any(value) in outcomes
        number = decimal_of(value) if type == DECIMAL else struct.unpack(">d" if type == DOUBLE else ">f", value)[0]
        return any(isclose(number, result, rel_tol=1e-6) for result in results)

    if is_a_result(kula) and is_a_result(cassandra):
        kula = replace(kula, columns=cassandra.columns, rows=cassandra.rows)
    return kula, cassandra


def vector_elements(statement, *answers):
    def thawed(value):
        return value and re.sub(rb"vector<frozen<(.*)>(, \d+>)", rb"vector<\1\2", value)

    if not re.search("^DESC|system_schema", statement.text):
        return answers
    return [replace(answer, rows=[list(map(thawed, row)) for row in answer.rows]) for answer in answers]


def ascii_literals(statement, kula, cassandra):
    def as_text(name, type):
        is_literal = "'" in name or re.search(f"(?s)'.* AS {re.escape(name)} FROM each_", statement.text)
        return name, re.sub(r"\b0x1\b", "0xd", type) if is_literal else type

    return [replace(answer, columns=[as_text(*column) for column in answer.columns]) for answer in (kula, cassandra)]


def has_computed_key(_, cassandra):
    return re.search(r'\[.*system\.("_|cast_as)', cassandra)


def has_tuple_hint(kula, cassandra):
    return "frozen<tuple<" in kula and re.sub("frozen<|>", "", kula) == re.sub("frozen<|>", "", cassandra)


def unset_selectors(statement, kula, cassandra):
    if re.match(r"SELECT \w, \(.*\) \? FROM", statement.text) and statement.values == [UNSET]:
        cassandra = replace(cassandra, rows=[[row[0], row[1] or None] for row in cassandra.rows])
    return kula, cassandra


def has_other_zeros(name, type, *values):
    return type == DECIMAL and re.match(r"system\.(exp|log|round)", name) and len(set(map(decimal_of, values))) == 1


def has_wrong_count(name, type, kula, cassandra):
    return type.startswith("map") and name.endswith("}") and kula[4:] == cassandra[4:] and kula[:4] < cassandra[:4]


def keyspace_of_request(statement, kula, cassandra):
    if statement.text.startswith("DESC") and statement.keyspace and kula.rows and cassandra.rows:
        if kula.rows[0][0] == statement.keyspace.encode() != cassandra.rows[0][0]:
            kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def view_constants(statement, kula, cassandra):
    def respelt(value):
        for ours, theirs in (b"(int) 1", b"(int)1"), (b"1 + 1", b'system."_add"(1, 1)'), (b"'it''s'", b"'it's'"):
            value = value and value.replace(ours, theirs)
        return value

    if re.match("DESCRIBE MATERIALIZED VIEW|SELECT .*where_clause FROM system_schema.views", statement.text):
        kula = replace(kula, rows=[list(map(respelt, row)) for row in kula.rows])
    return kula, cassandra


def masked_conditions(statement, kula, cassandra):
    """Kula must hide each masked value of table `p` in `scripts/masks.cql`, and show the others."""
    if statement.text.startswith("/* without UNMASK */") and len(kula.rows) == len(cassandra.rows) == 1:
        cells = zip(kula.columns, kula.rows[0], cassandra.rows[0])
        if all((a == b) == (name in ("[applied]", "k", "c", "o")) for (name, _), a, b in cells if a or b):
            kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def mask_literals(statement, kula, cassandra):
    """The two arguments of `scripts/masks.cql` that have fields."""
    forms = {list_of([b"{x: 1, y: null}"]): list_of([b"1:@"]), list_of([b"(1, 'a')"]): list_of([b"1:a"])}
    if statement.text.startswith(COLUMN_MASKS):
        kula = replace(kula, rows=[[forms.get(value, value) for value in row] for row in kula.rows])
    return kula, cassandra


def stale_masks(statement, kula, cassandra):
    """The comment in the script names the column that is gone."""
    if gone := re.match(rf"/\* without column (\w+) \*/ {re.escape(COLUMN_MASKS)}", statement.text):
        cassandra = replace(cassandra, rows=[row for row in cassandra.rows if row[2] != gone[1].encode()])
    return kula, cassandra


def masked_element_times(statement, kula, cassandra):
    """The script writes its maps at timestamp 10, and none in each third row."""
    stored = [[(10).to_bytes(8, "big")], [(10).to_bytes(8, "big")], [None]] * 2
    if statement.text == "SELECT writetime(m[1]) FROM p" and kula.rows == stored and cassandra.rows == [[None]] * 6:
        kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def added_field(pattern, field):
    """A rule for statements whose second column has a user type, to which Kula appends `field`."""
    def rule(statement, kula, cassandra):
        if re.fullmatch(pattern, statement.text):
            cassandra = replace(cassandra, rows=[[key, value + sized(field), *rest] for key, value, *rest in cassandra.rows])
        return kula, cassandra

    return rule


def unmasked_view(statement, kula, cassandra):
    """Kula must show the clear rows of view `qv` in `scripts/masks.cql`."""
    numbers = [number.to_bytes(4, "big") for number in (1, 2, 3)]
    clear = [[number, name, number, b"value", None] for number in numbers for name in (b"amy", b"ann", b"bob")]
    if statement.text == "/* with UNMASK on q */ SELECT * FROM qv" and kula.rows == clear:
        if [row[0] for row in cassandra.rows] == [row[0] for row in clear]:
            kula = replace(kula, rows=cassandra.rows)
    return kula, cassandra


def origins_of_settings(statement, kula, cassandra):
    if statement.text.startswith("SELECT * FROM system_views.settings "):
        kula = replace(kula, columns=kula.columns[:2], rows=[row[:2] for row in kula.rows])
    return kula, cassandra


def listed_view_columns(statement, kula, cassandra):
    if statement.text.startswith("/* with a static column */ DESCRIBE MATERIALIZED VIEW"):
        rows = [[value.replace(b"SELECT *\n", b"SELECT v, k, c, w\n") for value in row] for row in cassandra.rows]
        cassandra = replace(cassandra, rows=rows)
    return kula, cassandra


def commented_compact_table(statement, kula, cassandra):
    if statement.text.startswith("DESCRIBE TABLE") and len(kula.rows) == len(cassandra.rows) == 1:
        if b") WITH COMPACT STORAGE" in kula.rows[0][3] and cassandra.rows[0][3].startswith(b"/*\nWarning: Table"):
            text = cassandra.rows[0][3]
            within = text[text.index(b"CREATE TABLE") : text.rindex(b"*/")].rstrip()
            cassandra = replace(cassandra, rows=[[*cassandra.rows[0][:3], within]])
    return kula, cassandra


# Each rule quotes its line in the page.
RULES = {
    "Warnings differ": own_warnings,
    "a full last page": last_page,
    "an `ALTER` that changes nothing": unchanged_schema,
    "`LIST` without a match": listings,
    "a selected text of ASCII letters": ascii_literals,
    "the name of an element whose key is computed": of_names(has_computed_key),
    "a hint of a tuple in a column's name": of_names(has_tuple_hint),
    "an unset marker in a selection": unset_selectors,
    "a marker in a cast or beside an operator": argument_markers,
    INNER_QUOTIENT: inner_quotients,
    "the name of a marker in a tuple of columns": markers_of_six,
    "trailing zeros": of_values(has_other_zeros),
    "a selected map with equal keys": of_values(has_wrong_count),
    "`DESCRIBE` in a request with its own keyspace": keyspace_of_request,
    "`SELECT m[k], m[k..z]` of a map": slice_beside_element,
    "the routing of prepared statements": routing,
    "the name of a `cast` of a descending column": of_names(is_cast_to_own_type),
    "a function of a `timeuuid`": timeuuids,
    "the elements of a vector": vector_elements,
    "`ttl` and `writetime` of a collection": of_values(has_empty_for_null),
    "`to_date` of a time before 1970": of_values(is_day_before),
    "months added to a date before 1583": of_values(has_julian_leap_day),
    "a `sum` or `avg` that is `NaN`": of_values(has_other_nan),
    "options without effect in `DESCRIBE`": ignored_options,
    "`- 1` for a `varint`": of_values(is_padded_varint),
    "`avg` of a `varint` or `decimal`": of_values(is_exact_average),
    "`round` of a large number": of_values(is_unbounded_round),
    "a `decimal` computed with another type": computed_decimals,
    "the indexes of a table in `DESCRIBE`": described_indexes,
    "the last digits of a similarity": of_values(has_other_rounding),
    "the spelling of `toJson`": json_spelling,
    "a `decimal` in JSON": json_decimals,
    "the constants of a view's filter": view_constants,
    "the row that a failed condition returns": masked_conditions,
    "a tuple or user type as an argument in `column_masks`": mask_literals,
    "`column_masks` after a masked column is dropped or renamed": stale_masks,
    "`writetime` of an element of a masked map": masked_element_times,
    "the default mask of a user type": added_field(r"SELECT \* FROM g", b"****"),
    "a user type in a view's clustering column": added_field(r"/\* with an added field \*/ SELECT \* FROM m\d+", None),
    "a view, for a role with `UNMASK` on its table": unmasked_view,
    "the columns of `system_views.settings`": origins_of_settings,
    "`DESCRIBE` of a `SELECT *` view": listed_view_columns,
    "`DESCRIBE` does not print them within a comment": commented_compact_table,
}
# main.py checks this line against a table without indexes.
BY_INDEX = "a query by index"
LINES = [*RULES, BY_INDEX, *(listed.line for listed in LISTED)]

"""All terms of up to three levels over a small alphabet, for each type, in each place that gives a term its type."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count, cycle, product
from math import inf
from random import Random

from listed import BY_CHANCE, COMPUTED
from protocol import FITTING
from statements import Statement
from topic import Topic, Trial


@dataclass(frozen=True)
class Alphabet:
    """In a leaf, `N` stands for a number that differs from its neighbours, so that a quotient shows its type."""

    leaves: tuple[str, ...]
    functions: tuple[str, ...]
    operators: str

    def terms(self, levels: int) -> list[str]:
        if levels == 1:
            return list(self.leaves)
        lower = self.terms(levels - 1)
        sums = [f"{grouped(a)} {sign} {grouped(b)}" for a, sign, b in product(lower, self.operators, lower)]
        return [*self.leaves, *(function.format(term) for function in self.functions for term in lower), *sums]


def grouped(term: str) -> str:
    return f"({term})" if re.search(" [-+/] ", term) else term


INTEGERS = Alphabet(("N", "?"), ("-({})", "abs({})"), "+/")
FRACTIONS = Alphabet(("N", "N.5", "?"), ("-({})", "abs({})"), "+/")
TIMES = Alphabet(("'2024-01-3N'", "Nd", "?"), ("to_date({})", "to_timestamp({})", "min_timeuuid({})"), "+-")
TEXTS = Alphabet(("'aN'", "'é'", "?"), ("CAST(({}) AS text)", "blob_as_ascii(text_as_blob({}))"), "+")
ALPHABETS = {
    **dict.fromkeys(("tinyint", "smallint", "int", "bigint", "varint"), INTEGERS),
    **dict.fromkeys(("float", "double", "decimal"), FRACTIONS),
    **dict.fromkeys(("timestamp", "date", "timeuuid"), TIMES),
    **dict.fromkeys(("text", "ascii"), TEXTS),
}
# In a place, `@` stands for the term, `#` for its type, and `§` for a key that no other trial has.
DEFINITIONS = (
    "CREATE TYPE of_# (x #)",
    "CREATE TABLE each_# (k int, c #, v #, l list<#>, m map<int, #>, u of_#, b blob, PRIMARY KEY (k, c))",
)
ROW = "INSERT INTO each_# (k, c, {}) VALUES (§, SAMPLE, {})"
# A change or a query, and the selector that shows a change.
PLACES = (
    (ROW.format("v", "@"), "v"),
    (ROW.format("l", "[@]"), "collection_max(l)"),
    (ROW.format("m", "{1: @}"), "m[1]"),
    (ROW.format("u", "{x: @}"), "u.x"),
    (ROW.format("b", "#_as_blob(@)"), "blob_as_#(b)"),
    ("INSERT INTO each_# (k, c) VALUES (§, @)", "c"),
    ("SELECT count(*) FROM each_# WHERE k = 0 AND c < @", None),
    ("UPDATE each_# SET b = null WHERE k = 0 AND c = SAMPLE IF v > @", None),
)
SAMPLES = {TIMES: "'2024-01-29'", TEXTS: "'a3'", INTEGERS: "3", FRACTIONS: "3"}
TIMEUUID = "00000001-29bb-11e5-b345-feff819cdc9f"
SPACES = " ", " ", "", "  ", "\n", " /* */ "


def numbered(term: str) -> str:
    numbers = cycle("7235")
    return re.sub("N", lambda _: next(numbers), term.replace("3N", "31"))


def spelt(term: str, random: Random) -> str:
    """The term with numbers for its leaves, and with random blanks and letter case."""
    term = numbered(term).replace("AS", "as").replace("CAST", "cast")
    term = re.sub("[a-z_]{3,}", lambda name: random.choice([str.lower, str.upper, str.title])(name[0]), term)

    def spaced(sign: re.Match[str]) -> str:
        # Without a blank after it, a minus is the sign of the number that follows.
        return random.choice(SPACES) + sign[1] + (random.choice(SPACES) or " " * (sign[1] == "-"))

    return re.sub(" ([-+/]) ", spaced, term)


def is_left_to_chance(kind: str, term: str) -> bool:
    """Whether Cassandra has several exact matches for the type of a quotient, of which each process takes another."""
    other = re.sub(r"^\([^()]* / [^()]*\) . | . \([^()]* / [^()]*\)$", "", term, count=1)
    return ALPHABETS[kind] is FRACTIONS and other != term and ("(" in other or other == "N.5" and kind != "float")


def results(term: ast.expr) -> set[float]:
    """The values of a term in which each quotient of whole numbers is either cut to an integer or not."""
    if isinstance(term, ast.UnaryOp):
        return {-value for value in results(term.operand)}
    if isinstance(term, ast.Call):
        return set(map(abs, results(term.args[0])))
    if not isinstance(term, ast.BinOp):
        return {ast.literal_eval(term)}
    pairs = list(product(results(term.left), results(term.right)))
    if isinstance(term.op, ast.Add):
        return {a + b for a, b in pairs}
    return {a / b if b else a * inf for a, b in pairs} | {int(a / b) for a, b in pairs if b and a % 1 == b % 1 == 0}


def note_for(kind: str, term: str) -> str:
    """The comment that tells the rules of `intended.py` what may differ."""
    note = COMPUTED * (kind == "decimal" and bool(re.search(r"\(| [+/] ", term)))
    if not is_left_to_chance(kind, term):
        return note
    values = results(ast.parse(numbered(term).replace("?", "3"), mode="eval").body)
    return f"{BY_CHANCE}{' '.join(map(str, sorted(values)))} */ {note}"


def with_markers(text: str) -> Statement:
    return Statement(text, [FITTING] * text.count("?"))


class Enumerated(Topic):
    @staticmethod
    def trials() -> Iterator[Trial]:
        keys = count(1)
        for kind, alphabet in ALPHABETS.items():
            yield from trials_of(kind, alphabet, keys)


def trials_of(kind: str, alphabet: Alphabet, keys: Iterator[int]) -> Iterator[Trial]:
    random, sample = Random(kind), TIMEUUID if kind == "timeuuid" else SAMPLES[alphabet]

    def filled(text: str, key: int = 0) -> str:
        return text.replace("#", kind).replace("§", str(key)).replace("SAMPLE", sample)

    yield tuple(map(filled, (*DEFINITIONS, ROW.format("v", "SAMPLE"))))
    hinted = Alphabet((*alphabet.leaves, f"({kind}) {sample}", "(smallint) N"), alphabet.functions, alphabet.operators)
    for term in dict.fromkeys(alphabet.terms(3) + hinted.terms(2)):
        # Cassandra 5.0.9 adds two texts here and 6.0-alpha2 two numbers, by the order of a hash table.
        if "CAST((? + ?)" in term:
            continue
        note = note_for(kind, term)
        for place, shown in PLACES:
            key = next(keys)
            query = [filled(f"{note}SELECT {shown} AS a_# FROM each_# WHERE k = §", key)] * bool(shown)
            yield with_markers(filled(note + place, key).replace("@", spelt(term, random))), *query
    # A selector has no place with a type, so its column and its constants decide.
    with_column = Alphabet(("v", *alphabet.leaves[:-1]), alphabet.functions, alphabet.operators)
    for term in with_column.terms(3):
        note = COMPUTED * (COMPUTED in note_for(kind, term.replace("v", "?")))
        yield (filled(f"{note}SELECT {spelt(term, random)} AS a_# FROM each_# WHERE k = 0"),)

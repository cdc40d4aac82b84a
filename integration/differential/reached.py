"""Reads JaCoCo's report on Cassandra, and says what the differential has reached. See README.md."""

from __future__ import annotations

import argparse
import re
import sys
from pathlib import Path
from xml.etree.ElementTree import Element, parse

PACKAGE = "org/apache/cassandra/"
LINES_PERCENT_MIN = 90
PARSER = "cql3/Cql_Parser"
# The methods of the parser that are no rule.
OF_PARSER_ITSELF = "<|synpred|get|set[A-Z](?!Literal|Or)|.*ErrorListener"
# The methods that give the result of a native function or aggregate.
EVALUATIONS = "execute", "compute", "mask"


def counts(element: Element) -> tuple[int, int]:
    """Lines that were reached, and all lines."""
    lines = element.find("counter[@type='LINE']")
    reached, missed = (0, 0) if lines is None else (int(lines.attrib["covered"]), int(lines.attrib["missed"]))
    return reached, reached + missed


def left_out(are_methods: bool) -> re.Pattern[str]:
    """The pattern for the classes in `unreached.txt`, or for its methods."""
    lines = (Path(__file__).parent / "unreached.txt").read_text(encoding="utf-8").splitlines()
    words = (word for line in lines if not line.startswith("#") for word in line.split())
    names = [word for word in words if ("#" in word) == are_methods]
    rest = "" if are_methods else r"[$#].*"
    return re.compile("|".join(re.escape(name).replace(r"\*", ".*") + rest for name in names))


def is_rule(owner: str, method: Element) -> bool:
    """ANTLR makes a method of each rule."""
    return owner == PARSER and not re.match(OF_PARSER_ITSELF, method.attrib["name"])


def share(title: str, parts: dict[str, tuple[int, int]], is_listed: bool) -> float:
    reached, all = (sum(part[index] for part in parts.values()) for index in (0, 1))
    print(f"{title}: {reached} of {all}, {100 * reached / all:.1f} %")
    for name, (own, total) in sorted(parts.items(), key=lambda part: part[1][0] - part[1][1]):
        if is_listed and own < total:
            print(f"  {total - own:5} {name}")
    return 100 * reached / all


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("report", type=Path, help="JaCoCo's XML")
    parser.add_argument("--missed", action="store_true", help="list the methods with lines that nothing has reached")
    arguments = parser.parse_args()
    methods = [
        (owner.attrib["name"].removeprefix(PACKAGE), method)
        for owner in parse(arguments.report).iter("class")
        for method in owner.iter("method")
    ]
    classes_left_out, methods_left_out = left_out(are_methods=False), left_out(are_methods=True)
    with_all_methods: dict[str, tuple[int, int]] = {}
    rules: dict[str, tuple[int, int]] = {}
    functions: dict[str, tuple[int, int]] = {}
    lines: dict[str, dict[str, tuple[int, int]]] = {"cql3": {}, "db/marshal": {}, "db/filter": {}}
    for owner, method in methods:
        name, (reached, all) = f"{owner}#{method.attrib['name']}", counts(method)
        place = f"{name.removeprefix('cql3/')}:{method.get('line')}"
        if is_rule(owner, method):
            rules[place] = min(reached, 1), 1
        if classes_left_out.fullmatch(name.removeprefix("cql3/")) or re.match("cql3/Cql_?(Parser|Lexer)", owner):
            continue
        if owner.startswith("cql3/"):
            with_all_methods[place] = reached, all
            if methods_left_out.fullmatch(name.removeprefix("cql3/")):
                continue
        if owner.startswith("cql3/functions/") and method.attrib["name"] in EVALUATIONS:
            functions[place] = min(reached, 1), 1
        for package, parts in lines.items():
            if owner.startswith(package):
                parts[place] = reached, all
    shares = [share("rules of the grammar", rules, True), share("native functions", functions, True)]
    of_lines = [share(f"lines of {name.replace('/', '.')}", parts, arguments.missed) for name, parts in lines.items()]
    share("lines of cql3, with the methods that are left out", with_all_methods, False)
    if min(shares) < 100 or of_lines[0] < LINES_PERCENT_MIN:
        sys.exit(f"the run must reach every rule, every function and {LINES_PERCENT_MIN} % of the lines of cql3")


main()

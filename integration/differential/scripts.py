"""The fixed forms in `scripts/*.cql`. README.md has their notation."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import count, product
from pathlib import Path
from typing import Any

from protocol import UNSET
from statements import Statement
from topic import Trial

FOLDER = Path(__file__).parent / "scripts"
NAMES = sorted(path.stem for path in FOLDER.glob("*.cql"))


def trials(name: str) -> Iterator[Trial]:
    lists: dict[str, str] = {}
    numbers = count(1)
    for line in (FOLDER / f"{name}.cql").read_text(encoding="utf-8").splitlines():
        line = re.sub(r"\$([A-Z_]{2,})", lambda used: lists[used[1]], line)
        if definition := re.match(r"([A-Z_]+) \+?= (.*)", line):
            before = lists[definition[1]] + "|" if "+=" in line[: definition.start(2)] else ""
            lists[definition[1]] = before + definition[2]
        elif line and not line.startswith("--"):
            for text in expanded(line):
                yield tuple(map(statement, text.replace("§", str(next(numbers))).split(" ;; ")))


def expanded(line: str) -> Iterator[str]:
    """Each combination of the alternatives. `«2»` repeats the choice of the second group."""
    texts = re.split("[«»]", line)
    groups = [group.split("|") for group in texts[1::2]]
    for choices in product(*groups):
        chosen = [choices[int(it) - 1] if len(group) == 1 else it for it, group in zip(choices, groups)]
        yield "".join(text + choice for text, choice in zip(texts[::2], [*chosen, ""]))


def statement(text: str) -> Any:
    text, _, details = text.partition(" ~ ")
    options: dict[str, Any] = dict(word.split("=") for word in details.split() if "=" in word)
    for name in options.keys() & {"timestamp", "page_rows"}:
        options[name] = int(options[name])
    if "names" in options:
        options["names"] = tuple(options["names"].split(","))
    return Statement(text, [value(word) for word in details.split() if "=" not in word], **options)


def value(word: str) -> Any:
    if word in ("null", "unset"):
        return None if word == "null" else UNSET
    if word.startswith("0x"):
        return bytes.fromhex(word[2:])
    if word.startswith("'"):
        return word[1:-1].encode()
    return int(word.removesuffix("L")).to_bytes(8 if word.endswith("L") else 4, "big", signed=True)

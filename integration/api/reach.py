"""The items that a program reaches from some names, found in rustdoc's JSON of several crates."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

Json = Any
# A crate's name, and the id of an item in that crate's JSON.
Place = tuple[str, int]
# The hidden item that 0.2.0 had, and that programs reach through `supervised!`.
PROMISED_THOUGH_HIDDEN = {"kula_actor::KulaContext::rebuild"}


def is_hidden(item: Json) -> bool:
    return "#[doc(hidden)]" in json.dumps(item["attrs"])


def kind_of(item: Json) -> tuple[str, Json]:
    ((kind, details),) = item["inner"].items()
    return kind, details


def ids_in(value: Json) -> Iterator[int]:
    """The ids of all types and traits that a signature names."""
    if isinstance(value, dict):
        if "path" in value and "id" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from ids_in(part)


def trait_name(block: Json) -> str:
    return str(block["trait"]["path"]).rpartition("::")[2]


def fields_of(details: Json) -> list[int]:
    """The fields of a struct or of a variant."""
    form = details["kind"]
    if isinstance(form, str):
        return []
    ((_, fields),) = form.items()
    return [field for field in (fields["fields"] if isinstance(fields, dict) else fields) if field is not None]


def read(folder: Path) -> dict[str, Json]:
    return {path.stem: json.loads(path.read_bytes()) for path in sorted(folder.glob("*.json"))}


def implementation(index: Json, block: Json) -> Json:
    """The trait of an `impl` block, with its bounds and associated types."""
    members = [index[str(member)] for member in block["items"]]
    types = {member["name"]: member["inner"] for member in members if "assoc_type" in member["inner"]}
    return {"trait": block["trait"], "for": block["for"], "generics": block["generics"], "types": types}


class Crates:
    """The documentation of some crates, and the items of theirs that `roots` reach.

    An item's name is one of its paths. An item keeps the name that it had in `release`, wherever it is defined now.
    """

    def __init__(self, documents: dict[str, Json], roots: dict[str, list[str]], release: Crates | None = None) -> None:
        self.documents = documents
        self.by_path = {
            (summary["kind"], *summary["path"]): (crate, int(number))
            for crate, document in self.documents.items()
            for number, summary in document["paths"].items()
            if summary["crate_id"] == 0
        }
        # Each path that a program can write without naming a hidden item, with the item's kind.
        self.paths = {
            path: place
            for crate, document in documents.items()
            for path, place in self.paths_below(crate, (crate, document["root"]))
        }
        # The shortest path in the item's own crate wins. A bare name would not do: many crates have a `Read`.
        ranked = sorted(self.paths.items(), key=lambda it: (it[0][0].startswith(f"{it[1][0]}::"), -len(it[0][0])))
        self.names = {place: path for (path, _), place in ranked}
        promised = release.promised_paths() if release else {}
        inherited = {self.paths[key]: name for key, name in promised.items() if key[0] == name and key in self.paths}
        self.names.update(inherited)
        if release:
            # An item that had no public path keeps its bare name, even if it has one now.
            for key, place in release.by_path.items():
                if place in release.reached and place not in release.names and key in self.by_path:
                    self.names.pop(self.by_path[key], None)
        self.missing_roots: list[str] = []
        self.exported_roots: set[str] = set()
        # Each item with its name, such as `kula_client::Client::table`.
        self.reached: dict[Place, str] = {}
        for crate, names in roots.items():
            exported = list(self.exports((crate, self.documents[crate]["root"])))
            self.missing_roots += [f"{crate}::{name}" for name in names if name not in dict(exported)]
            chosen = [(name, place) for name, place in exported if name in names or not names]
            self.exported_roots |= {f"{crate}::{name}" for name, _ in chosen}
            self.reach(place for _, place in chosen if place)
        self.reach(inherited)

    def item(self, place: Place) -> Json:
        return self.documents[place[0]]["index"][str(place[1])]

    def find(self, crate: str, number: int | None) -> Place | None:
        """The item that `crate` means by this id. None for an item of a third party."""
        document = self.documents[crate]
        summary = document["paths"].get(str(number))
        if summary and summary["crate_id"] != 0:
            is_ours = summary["path"][0].startswith("kula_")
            return self.by_path[(summary["kind"], *summary["path"])] if is_ours else None
        return (crate, number) if number is not None and str(number) in document["index"] else None

    def find_documented(self, crate: str, number: int | None) -> Place | None:
        """As `find`, for items outside the API too: they may name a crate of Kula that has no JSON here."""
        try:
            return self.find(crate, number)
        except KeyError:
            return None

    def paths_below(self, prefix: str, module: Place) -> Iterator[tuple[tuple[str, str], Place]]:
        for name, place in self.exports(module):
            if place and not is_hidden(self.item(place)):
                kind = kind_of(self.item(place))[0]
                yield (f"{prefix}::{name}", kind), place
                yield from self.paths_below(f"{prefix}::{name}", place) if kind == "module" else []

    def promised_paths(self) -> dict[tuple[str, str], str]:
        """The paths of the items that are reached, each with its item's name."""
        return {path: self.reached[place] for path, place in self.paths.items() if place in self.reached}

    def name(self, place: Place) -> str:
        return self.names.get(place) or str(self.item(place)["name"])

    def exports(self, module: Place) -> Iterator[tuple[str, Place | None]]:
        crate = module[0]
        for number in kind_of(self.item(module))[1].get("items", []):
            item = self.item((crate, number))
            kind, details = kind_of(item)
            if item["visibility"] != "public" or is_hidden(item):
                continue
            target = self.find(crate, details["id"] if kind == "use" else number)
            if kind == "use" and details["is_glob"]:
                yield from self.exports(target) if target else []
            else:
                yield details["name"] if kind == "use" else item["name"], target

    def reach(self, places: Iterable[Place]) -> None:
        waiting = [(place, "") for place in places]
        while waiting:
            place, owner = waiting.pop()
            name = owner + self.item(place)["name"] if owner else self.name(place)
            if place not in self.reached and (not is_hidden(self.item(place)) or name in PROMISED_THOUGH_HIDDEN):
                self.reached[place] = name
                waiting += [(member, f"{name}::") for member in self.members(place)]
                waiting += [(mentioned, "") for mentioned in self.mentioned(place) if mentioned]

    def members(self, place: Place) -> list[Place]:
        """The fields, variants and methods of an item that a program can use."""
        crate, (kind, details) = place[0], kind_of(self.item(place))

        def public(numbers: Iterable[int]) -> list[int]:
            return [number for number in numbers if self.item((crate, number))["visibility"] == "public"]

        members: list[int] = []
        if kind == "struct":
            members += public(fields_of(details))
        elif kind == "variant":
            members += fields_of(details)
        elif kind in ("enum", "trait"):
            members += details["variants" if kind == "enum" else "items"]
        for block in self.blocks(place):
            members += public(block["items"]) if block["trait"] is None else []
        return [(crate, member) for member in members]

    def blocks(self, place: Place) -> Iterator[Json]:
        """The `impl` blocks that are written for a type and name no private or hidden item."""
        crate, (kind, details) = place[0], kind_of(self.item(place))
        for number in details["impls"] if kind in ("struct", "enum") else []:
            block = kind_of(self.item((crate, number)))[1]
            if block["blanket_impl"] or block["is_synthetic"] or is_hidden(self.item((crate, number))):
                continue
            named = [self.find(crate, number) for number in ids_in([block["trait"], block["for"]])]
            # rustdoc also lists `impl From<A> for B` under A, and that does not make B reachable.
            is_own = self.find(crate, next(ids_in(block["for"]), None)) in (place, None)
            items = [self.item(other) for other in named if other]
            if is_own and all(item["visibility"] == "public" and not is_hidden(item) for item in items):
                yield block

    def traits(self, place: Place) -> Iterator[Json]:
        """The traits that a type's own crate implements for it."""
        index = self.documents[place[0]]["index"]
        return (implementation(index, block) for block in self.blocks(place) if block["trait"])

    def foreign_traits(self) -> Iterator[tuple[str, Place, Json]]:
        """The traits that a crate implements for another crate's type, as it must for a type that has moved out."""
        for crate, document in self.documents.items():
            for item in document["index"].values():
                block = item["inner"].get("impl")
                if not block or not block["trait"] or block["blanket_impl"] or is_hidden(item):
                    continue
                named = [self.find_documented(crate, number) for number in ids_in([block["for"], block["trait"]])]
                if named[0] and named[0][0] != crate and all(it in self.reached for it in named if it):
                    yield crate, named[0], implementation(document["index"], block)

    def mentioned(self, place: Place) -> list[Place | None]:
        kind, details = kind_of(self.item(place))
        if kind == "module":
            return [exported for _, exported in self.exports(place)]
        return [self.find(place[0], number) for number in ids_in([details, list(self.traits(place))])]

    def spelling(self, crate: str, value: Json) -> Json:
        """A signature without what may change: ids, the places of Kula's types, names of parameters, and constness."""
        if isinstance(value, list):
            return [self.spelling(crate, part) for part in value]
        if not isinstance(value, dict):
            return value
        free = ("id", "is_const", "has_body")
        spelt = {key: self.spelling(crate, part) for key, part in value.items() if key not in free}
        if "path" in value and "id" in value:
            if place := self.find_documented(crate, value["id"]):
                spelt["path"] = self.name(place)
            else:
                path = self.documents[crate]["paths"][str(value["id"])]["path"]
                spelt["path"] = f"{path[0]}::{path[-1]}"
        if "is_c_variadic" in value:
            spelt["inputs"] = [parameter_type for _, parameter_type in spelt["inputs"]]
        return spelt

    def signatures(self) -> set[tuple[str, str]]:
        """The name of each item that is reached, with its type if it has one, and each implemented trait."""
        found = []
        traits = list(self.foreign_traits())
        for place, name in self.reached.items():
            kind, details = kind_of(self.item(place))
            if kind in ("constant", "assoc_const", "static"):
                found.append((place[0], name, details["type"]))
            elif kind in ("function", "struct_field", "assoc_type", "type_alias"):
                found.append((place[0], name, details))
            else:
                found.append((place[0], name, kind))
            traits += [(place[0], place, block) for block in self.traits(place)]
        found += [(crate, f"impl {trait_name(block)} for {self.name(place)}", block) for crate, place, block in traits]
        return {(name, json.dumps(self.spelling(crate, value), sort_keys=True)) for crate, name, value in found}

    def is_needed(self, place: Place) -> bool:
        """Whether an item is reached, or is a module that exports one that is."""
        is_module = kind_of(self.item(place))[0] == "module"
        return place in self.reached or is_module and any(it and self.is_needed(it) for _, it in self.exports(place))

"""Joins rustdoc's JSON of several crates into that of one crate, which has a module for each.

cargo-semver-checks follows re-exports only within a crate. In the joined one, it follows an item to any of Kula's.
"""

from __future__ import annotations

from reach import Crates, Json, Place, kind_of

NAME = "api"


class Linker:
    """Copies the items that the API reaches, and all that they refer to, under new ids. The root has id 0."""

    def __init__(self, crates: Crates) -> None:
        self.crates = crates
        self.ids: dict[Place, int] = {}
        self.waiting: list[Place] = []
        # Each item of a third party by its kind and path, with the first of the ids that Kula's crates have for it.
        self.foreign: dict[tuple[str, ...], Place] = {}

    def renumbered(self, crate: str, value: Json) -> Json:
        """`value` with new ids. Every integer in an item's details or visibility is an id."""
        if isinstance(value, dict):
            return {key: self.renumbered(crate, part) for key, part in value.items()}
        if isinstance(value, list):
            return [self.renumbered(crate, part) for part in value]
        if type(value) is not int:
            return value
        place = self.crates.find_documented(crate, value)
        if place is None:
            summary = self.crates.documents[crate]["paths"].get(str(value))
            name = (summary["kind"], *summary["path"]) if summary else (crate, str(value))
            place = self.foreign.setdefault(name, (crate, value))
        if place not in self.ids:
            self.ids[place] = len(self.ids) + 1
            self.waiting.append(place)
        return self.ids[place]

    def is_promised(self, place: Place) -> bool:
        """Whether an entry of a module can give a path to an item that is reached."""
        kind, details = kind_of(self.crates.item(place))
        target = self.crates.find_documented(place[0], details["id"]) if kind == "use" else place
        return target is not None and self.crates.is_needed(target)

    def copied(self, place: Place) -> Json:
        crate, item = place[0], self.crates.item(place)
        kind, details = kind_of(item)
        if kind == "module":
            items = [number for number in details["items"] if self.is_promised((crate, number))]
            details = {**details, "is_crate": False, "items": items}
        elif kind in ("struct", "enum"):
            # Blanket implementations follow from the others, and would be most of the checker's input.
            blocks = {number: kind_of(self.crates.item((crate, number)))[1] for number in details["impls"]}
            details = {**details, "impls": [number for number, block in blocks.items() if not block["blanket_impl"]]}
        changed = {"id": item["id"], "visibility": item["visibility"], "inner": {kind: details}}
        return {**item, **self.renumbered(crate, changed), "docs": None, "links": {}}

    def linked(self) -> Json:
        documents = self.crates.documents
        modules = [self.renumbered(crate, document["root"]) for crate, document in documents.items()]
        crate, first = next(iter(documents.items()))
        # The checker needs `Sized` even if no item names it.
        self.renumbered(crate, [int(number) for number, it in first["paths"].items() if it["path"][-1] == "Sized"])
        inner = {"module": {"is_crate": True, "items": modules, "is_stripped": False}}
        index = {0: {**first["index"][str(first["root"])], "id": 0, "name": NAME, "links": {}, "inner": inner}}
        paths = {0: {"crate_id": 0, "path": [NAME], "kind": "module"}}
        crate_ids: dict[str, int] = {}
        external = {}
        while self.waiting:
            place = self.waiting.pop()
            document, number = documents[place[0]], str(place[1])
            if number in document["index"]:
                index[self.ids[place]] = self.copied(place)
            summary = document["paths"].get(number)
            if summary and summary["crate_id"] == 0:
                paths[self.ids[place]] = {**summary, "path": [NAME, *summary["path"]]}
            elif summary:
                crate_id = crate_ids.setdefault(summary["path"][0], len(crate_ids) + 1)
                external[crate_id] = document["external_crates"][str(summary["crate_id"])]
                paths[self.ids[place]] = {**summary, "crate_id": crate_id}
        return {**first, "root": 0, "index": index, "paths": paths, "external_crates": external}

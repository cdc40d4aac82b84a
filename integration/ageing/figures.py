"""What is measured whatever the history consists of, and how much each figure may grow."""

from __future__ import annotations

import os
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cluster import Cluster, Member

# Ten times the history may cost this many times as much, and a figure's `slack` more.
FACTOR = 1.5
KIB = 1024


@dataclass
class Figure:
    value: float
    slack: float
    # Why the figure may grow by its slack, if that is more than noise.
    reason: str = ""

    def has_grown(self, early: Figure | None) -> bool:
        return self.value > FACTOR * (early.value if early else 0) + self.slack


Figures = dict[str, Figure]
# The slack of a directory's parts in bytes and in files, and its reason.
Slacks = dict[str, tuple[int, int, str]]

# Parts of a data directory that fill and empty by turns.
CYCLIC: Slacks = {
    "commitlog": (2048 * KIB, 8, "segments are kept for reuse"),
    "changes": (2048 * KIB, 8, "writes stay for changes.keep, in whole segments"),
    "hints": (4096 * KIB, 2, "delivered hints stay until their segment is full"),
    "ring": (32 * KIB, 2, "it lists former replicas, up to a bound"),
    "round": (8 * KIB, 2, "an open seal round lists the tables"),
    "schema": (112 * KIB, 2, "tombstones go 64 at a time, and a journal grows as large as the schema"),
    "shard-000": (256 * KIB, 150, "each time window adds a row"),
    "manifest": (64 * KIB, 2, "it lists the SSTables of time windows"),
}
# Only chance makes another node than the first keep a hint.
SELDOM_HINTING = CYCLIC | {"hints": (CYCLIC["hints"][0], 6, "the first hint for a peer opens a log of three files")}
STORE: Slacks = {
    "data": (256 * KIB, 150, "each time window adds a row"),
    "parts": (112 * KIB, 2, "they list the SSTables and the schema's latest tombstones"),
}
# A prune keeps the archive from 90 s before the last backup on, and the chunk before that.
ARCHIVE_KEPT = 120


def part_of(path: Path) -> str:
    """The part of a data directory or a store to which a file belongs. A new kind of file is a part by itself."""
    return "manifest" if path.name.lower().startswith("manifest") else path.parts[0].partition(".")[0]


def of_directory(root: Path, slacks: Slacks) -> Figures:
    sizes, files = Counter[str](), Counter[str]()
    for folder, _, names in os.walk(root):
        for path in (Path(folder, name) for name in names):
            with suppress(FileNotFoundError):
                part = part_of(path.relative_to(root))
                # State files and logs are padded with these bytes, which would hide a slow growth.
                content = path.read_bytes()
                sizes[part] += len(content) - content.count(0) - content.count(0xA5)
                files[part] += 1
    figures = {}
    for part in sorted(sizes):
        size_slack, file_slack, reason = slacks.get(part, (KIB, 2, ""))
        figures[f"{part}: bytes"] = Figure(sizes[part], size_slack, reason)
        figures[f"{part}: files"] = Figure(files[part], file_slack, reason)
    return figures


def counts(cluster: Cluster) -> Figures:
    first, restarted, replaced = cluster.nodes
    places = {
        "first": of_node(first, CYCLIC),
        "restarted": of_node(restarted, SELDOM_HINTING),
        "replaced": of_node(replaced, SELDOM_HINTING),
        "store": of_store(cluster.store),
    }
    return {f"{place}, {name}": figure for place, figures in places.items() for name, figure in figures.items()}


def written(path: Path) -> float:
    return path.stat().st_mtime


def outdated(store: Path, pattern: str) -> list[Path]:
    """The archive's objects that are too old for a restore from the last backup."""
    kept_from = max(map(written, store.glob("backups/*")), default=0) - ARCHIVE_KEPT
    return [path for path in store.glob(f"chunks/*/{pattern}") if written(path) < kept_from]


def of_store(store: Path) -> Figures:
    """The recent archive follows the rate of writes, so only the size of its newest catalog counts."""
    if not store.exists():
        return {}
    catalog = max(store.glob("chunks/*/catalog.*"), key=written)
    return {name: figure for name, figure in of_directory(store, STORE).items() if not name.startswith("chunks:")} | {
        "outdated chunks": Figure(len(outdated(store, "[0-9]*")), 2),
        "newest catalog: bytes": Figure(catalog.stat().st_size, 16 * KIB, "tombstones go 64 at a time"),
    }


def of_node(node: Member, slacks: Slacks) -> Figures:
    metrics = node.get("/metrics")
    tables = {rest.partition('"')[0] for rest in metrics.split('table="')[1:]}
    return of_directory(node.data, slacks) | {
        "metrics: lines": Figure(metrics.count("\n"), 0),
        "metrics: tables": Figure(len(tables), 0),
        "process: threads": Figure(len(os.listdir(f"/proc/{node.pid}/task")), 16, "readers start on demand"),
        "process: open files": Figure(node.descriptors(), 200, "SSTables of time windows stay open"),
    }


def cpu_ms(node: Member) -> float:
    user, system = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return 1000 * (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def costs(cluster: Cluster) -> Figures:
    """The figures that depend on the machine, or need a history of many minutes."""
    before, seconds = cpu_ms(cluster.first), 10
    time.sleep(seconds)
    idle = (cpu_ms(cluster.first) - before) / seconds
    restarted = cluster.nodes[1]
    restarted.stop()
    took, used = restarted.start(), cpu_ms(restarted)
    cluster.wait_linked()
    return {
        "process: MiB of memory": Figure(cluster.first.mebibytes("RssAnon"), 16, "caches fill up to their bounds"),
        "process: ms of CPU in an idle second": Figure(idle, 10),
        "start: ms": Figure(1000 * took, 3000, "a start waits for its clock and its peers"),
        "start: ms of CPU": Figure(used, 100),
        "store, outdated catalogs": Figure(len(outdated(cluster.store, "catalog.*")), 2),
    }

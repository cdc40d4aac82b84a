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

# Parts of a data directory that fill and empty by turns: their slack in bytes and in files, and its reason.
CYCLIC = {
    "commitlog": (2048 * KIB, 8, "segments are kept for reuse"),
    "changes": (2048 * KIB, 8, "writes stay for changes.keep, in whole segments"),
    "hints": (4096 * KIB, 2, "delivered hints stay until their segment is full"),
    "round": (8 * KIB, 2, "an open seal round lists the tables"),
    "schema": (112 * KIB, 2, "tombstones go 64 at a time, and a journal grows as large as the schema"),
    "shard-000": (256 * KIB, 150, "each time window adds a row"),
    "manifest": (64 * KIB, 2, "it lists the SSTables of time windows"),
}


def part_of(path: Path) -> str:
    """The part of a data directory to which a file belongs. A new kind of file is a part by itself."""
    return "manifest" if path.name.lower().startswith("manifest") else path.parts[0].partition(".")[0]


def counts(cluster: Cluster) -> Figures:
    node = cluster.first
    sizes, files = Counter[str](), Counter[str]()
    for folder, _, names in os.walk(node.data):
        for path in (Path(folder, name) for name in names):
            with suppress(FileNotFoundError):
                part = part_of(path.relative_to(node.data))
                # State files and logs are padded with these bytes, which would hide a slow growth.
                content = path.read_bytes()
                sizes[part] += len(content) - content.count(0) - content.count(0xA5)
                files[part] += 1
    figures = {}
    for part in sorted(sizes):
        size_slack, file_slack, reason = CYCLIC.get(part, (KIB, 2, ""))
        figures[f"{part}: bytes"] = Figure(sizes[part], size_slack, reason)
        figures[f"{part}: files"] = Figure(files[part], file_slack, reason)
    metrics = node.get("/metrics")
    tables = {rest.partition('"')[0] for rest in metrics.split('table="')[1:]}
    return figures | {
        "metrics: lines": Figure(metrics.count("\n"), 0),
        "metrics: tables": Figure(len(tables), 0),
        "process: threads": Figure(len(os.listdir(f"/proc/{node.pid}/task")), 16, "readers start on demand"),
        "process: open files": Figure(node.descriptors(), 200, "SSTables of time windows stay open"),
    }


def cpu_ms(node: Member) -> float:
    user, system = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return 1000 * (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def costs(cluster: Cluster) -> Figures:
    """The figures that depend on the machine."""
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
    }

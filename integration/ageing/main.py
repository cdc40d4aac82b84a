"""Compares a cluster after some history with the same cluster after ten times that history."""

from __future__ import annotations

import argparse
import math
import os
import sys
import time
from contextlib import ExitStack

from cluster import Cluster
from figures import Figure, Figures, costs, counts, cpu_ms
from kinds import KINDS, LIVE, Kind

# The faults of `kula_fault::AgeingMutant`: the kind of history that shows each, and the figure that must grow.
MUTANTS = {
    "WindowsStayApart": ("windows", "windows: SSTables"),
    "CountersKeepHistory": ("counters", "counters: bytes of two busy ones"),
    "SchemaKeepsHistory": ("keyspaces", "first, schema: bytes"),
}


def age(cluster: Cluster, kind: Kind, is_long: bool, since: int, until: int) -> Figures:
    """Takes a kind from `since` times its shorter history to `until` times that."""
    unit, began = kind.long if is_long else kind.short, time.monotonic()
    cpu = [cpu_ms(cluster.first)]
    for number in range(math.ceil(since * unit), math.ceil(until * unit)):
        kind.step(cluster, number)
        cpu.append(cpu_ms(cluster.first))
    figures = kind.measure(cluster)
    if is_long:
        last = math.ceil(unit)
        figures["ms of CPU for a step"] = Figure((cpu[-1] - cpu[-1 - last]) / last, 200 / last)
    print(f"{kind.name}: {len(cpu) - 1} steps in {time.monotonic() - began:.1f} s", file=sys.stderr)
    return {f"{kind.name}: {name}": figure for name, figure in figures.items()}


def grown(early: Figures, late: Figures) -> list[str]:
    return [name for name, figure in late.items() if figure.has_grown(early.get(name))]


def settled(cluster: Cluster, early: Figures, patience: float) -> Figures:
    """The counts once none has grown, or after `patience` seconds. Nodes free things in the background."""
    end = time.monotonic() + patience
    while grown(early, late := counts(cluster)) and time.monotonic() < end:
        time.sleep(1)
    return late


def report(early: Figures, late: Figures) -> None:
    print(f"{'':44}{'history':>10}{'ten times':>11}")
    for name, figure in late.items():
        before = early[name].value if name in early else 0
        note = "GROWS" if figure.has_grown(early.get(name)) else figure.reason if figure.value > before else ""
        print(f"{name:44}{before:10.0f}{figure.value:11.0f}  {note}".rstrip())


def main() -> int:
    parser = argparse.ArgumentParser(prog="integration/ageing/run", description=__doc__)
    parser.add_argument("binary", help="the kula to run")
    parser.add_argument("--long", action="store_true", help="a longer history, and also memory, CPU and time to start")
    parser.add_argument("--only", nargs="+", choices=[kind.name for kind in KINDS], help="only these kinds of history")
    parser.add_argument("--patience", type=float, default=120, help="seconds that the nodes get to free things")
    parser.add_argument("--mutant", choices=MUTANTS, help="plants a fault in a debug build; succeeds if it is found")
    given = parser.parse_args()
    if given.mutant:
        os.environ["KULA_AGEING_MUTANT"] = given.mutant
        given.only = given.only or [MUTANTS[given.mutant][0]]
        # A tombstone is small, so it takes the drops of the long form to outgrow the slack.
        given.long |= given.mutant == "SchemaKeepsHistory"
    kinds = [kind for kind in KINDS if not given.only or kind.name in given.only]
    early: Figures = {}
    late: Figures = {}
    with ExitStack() as stack:
        cluster = Cluster(given.binary, stack)
        cluster.cql(LIVE)
        for kind in kinds:
            kind.begin(cluster)
        for figures, since, until in [(early, 0, 1), (late, 1, 10)]:
            for kind in kinds:
                figures |= age(cluster, kind, given.long, since, until)
            cluster.task("flush")
            figures |= costs(cluster) if given.long else {}
            figures |= settled(cluster, early, given.patience if since else 0)
    report(early, late)
    faults = grown(early, late)
    print(f"{len(faults)} of {len(late)} figures grow with the history", *faults, sep="\n  ")
    if given.mutant:
        is_found = MUTANTS[given.mutant][1] in faults
        print(f"{given.mutant} was", "found" if is_found else "not found; only a debug build has mutants")
        return 0 if is_found else 1
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())

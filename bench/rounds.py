#!/usr/bin/env python3
"""Measures whether seal rounds keep up with steady writes, on three nodes with the default budget (bench/README.md)."""

from __future__ import annotations

import argparse
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import pairwise

from nodes import Node, wait_for
from scale import cluster

ROUNDS = 20
ROUNDS_BEFORE = 2
LOAD_SECONDS_MAX = 140
SLOWDOWN_MAX = 1.2
READS_MAX = 2.0
# The first pass of anti-entropy is over by then.
START_SECONDS = 13
QUIET_SECONDS = 7
IDLE_ROUNDS = 7


@dataclass
class RoundEnd:
    at: float
    oldest_seal: float
    read: list[float]
    written: list[float]


def total(nodes: list[Node], prefix: str) -> float:
    return sum(node.metric(prefix) for node in nodes)


def next_round(nodes: list[Node], until: float) -> RoundEnd:
    before = total(nodes, "kula_repair_seal_rounds_total")
    seconds = until - time.monotonic()
    wait_for("a round", lambda: total(nodes, "kula_repair_seal_rounds_total") > before, seconds, every=0.2)
    read = [node.metric('kula_repair_read_bytes_total{data="unsealed"}') for node in nodes]
    written = [node.metric("kula_commitlog_bytes_total") for node in nodes]
    return RoundEnd(time.monotonic(), nodes[0].metric("kula_repair_seal_age_seconds"), read, written)


def link_bytes(nodes: list[Node]) -> int:
    """The bytes that the nodes have sent each other over TCP."""
    ends = " or ".join(f"{side} {node.host}:7000" for node in nodes for side in ["src", "dst"])
    words = subprocess.check_output(["ss", "-tinH", ends], text=True).split()
    return sum(int(word.partition(":")[2]) for word in words if word.startswith("bytes_received:"))


def quiet_rate(options: argparse.Namespace) -> float:
    """The bytes a second that three idle nodes send each other without rounds."""
    with ExitStack() as stack:
        nodes = cluster(stack, options, 3, "repair.seal_every=off")
        time.sleep(START_SECONDS)
        began, before = time.monotonic(), link_bytes(nodes)
        time.sleep(QUIET_SECONDS)
        return (link_bytes(nodes) - before) / (time.monotonic() - began)


def idle(nodes: list[Node], quiet: float) -> None:
    time.sleep(START_SECONDS)
    counts = [(next_round(nodes, time.monotonic() + 30).at, link_bytes(nodes)) for _ in range(IDLE_ROUNDS + 1)]
    (began, before), (ended, after) = counts[0], counts[-1]
    sent = (after - before - quiet * (ended - began)) / IDLE_ROUNDS
    print(f"an idle round: {sent:,.0f} bytes between the nodes, beside {quiet:,.0f} a second without it", flush=True)


def steady(stack: ExitStack, nodes: list[Node], words: str) -> list[RoundEnd]:
    addresses = ",".join(f"{node.host}:9042" for node in nodes)
    run = f"bench load cql {words} --span {LOAD_SECONDS_MAX}s --nodes {addresses} --at http://{nodes[0].host}:7080"
    until, ends = time.monotonic() + LOAD_SECONDS_MAX, []
    load = stack.enter_context(subprocess.Popen([nodes[0].binary, *run.split()], stdout=subprocess.DEVNULL))
    stack.callback(load.kill)
    try:
        for _ in range(ROUNDS_BEFORE + ROUNDS):
            ends.append(next_round(nodes, until))
    except TimeoutError:
        print(f"only {len(ends)} rounds ended in {LOAD_SECONDS_MAX} s")
    else:
        if load.poll():
            raise SystemExit("the load has failed")
    return ends[ROUNDS_BEFORE - 1 :]


def report(nodes: list[Node], ends: list[RoundEnd]) -> bool:
    took = [later.at - earlier.at for earlier, later in pairwise(ends)]
    if not took:
        return False
    slowdown, reads = sum(took[-5:]) / sum(took[:5]), []
    print("seconds from seal to seal:", *(f"{seconds:.1f}" for seconds in took))
    # A slow round seals its ranges in parts, each of which counts as a round. The oldest seal still shows the delay.
    ages = [end.oldest_seal for end in ends[1:]]
    print("age of the oldest seal:", *(f"{age:.0f}" for age in ages))
    print(f"the last five took {slowdown:.2f} times the first five")
    is_ageing = sum(age - 1 for age in ages[-5:]) > SLOWDOWN_MAX * sum(ages[:5])
    for at, node in enumerate(nodes):
        written = ends[-1].written[at] - ends[0].written[at]
        reads.append((ends[-1].read[at] - ends[0].read[at]) / written)
        print(f"{node.name}: {written / sum(took) / 2**20:.1f} MiB/s written; rounds read {reads[-1]:.2f} times that")
    return len(took) == ROUNDS and slowdown <= SLOWDOWN_MAX and max(reads) <= READS_MAX and not is_ageing


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--address", default="127.82.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--every", default="2s", help="repair.seal_every")
    parser.add_argument("--keys", type=int, default=100_000_000, help="fewer make overwrites")
    parser.add_argument("--value-bytes", type=int, default=1024)
    parser.add_argument("--rate", type=int, help="puts a second; by default half of what the nodes sustain")
    options = parser.parse_args()
    if not options.address.startswith("127."):
        parser.error(f"{options.address} is no loopback address")
    words, rate = f"put --keys {options.keys} --value-bytes {options.value_bytes}", options.rate
    settings = f"repair.seal_every={options.every}", "repair.interval=720h"
    if not rate:
        # A cluster of its own leaves the measured rounds no backlog.
        with ExitStack() as stack:
            nodes = cluster(stack, options, 3, *settings)
            nodes[0].load("create")
            rate = nodes[0].load(f"{words} --span 10s", nodes=nodes)["operations"] // 20
            print(f"three nodes sustain {2 * rate:,} puts a second", flush=True)
    quiet = quiet_rate(options)
    with ExitStack() as stack:
        nodes = cluster(stack, options, 3, *settings)
        nodes[0].load("create")
        idle(nodes, quiet)
        if not report(nodes, steady(stack, nodes, f"{words} --rate {rate}")):
            raise SystemExit("the rounds have not kept up")


if __name__ == "__main__":
    main()

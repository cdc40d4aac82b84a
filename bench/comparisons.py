#!/usr/bin/env python3
"""Measures what comparisons of small rows read and cost, first and under steady writes (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import random
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from moves import KEYSPACE, ROWS_AT_ONCE, TABLE, Cluster, add_options
from nodes import Node, wait_for
from scale import run_part

READ = "kula_repair_read_bytes_total"
PURGED = "kula_storage_purged_total"
SMALL_BUDGET = 4 << 20
IDLE_SECONDS = 5
ROWS_A_PARTITION = 10 * ROWS_AT_ONCE
# The first timestamp in a partition of `moves.reading`, and the step to the next, in milliseconds.
FIRST_AT, STEP = 1_700_000_000_000, 10_000
LOAD = "mixed --keys 20000 --rate 1500 --span 10s"


def crash(node: Node, *settings: str) -> None:
    """Starts a node again without the hash trees of an ordered stop."""
    node.kill()
    node.settings += settings
    node.start()


def sees_all(node: Node) -> bool:
    return all(member["state"] == "up" for member in json.loads(node.get("/v1/status"))["nodes"])


def forget_hashes(cluster: Cluster, *settings: str, is_idle: bool = True) -> None:
    for node in cluster.nodes:
        crash(node, *settings)
    wait_for("the links", lambda: sees_all(cluster.first))
    if is_idle:
        cluster.rest()


def compare(cluster: Cluster, title: str) -> None:
    calm = cluster.cpu()
    time.sleep(IDLE_SECONDS)
    idle, cpu, began = (cluster.cpu() - calm) / IDLE_SECONDS, cluster.cpu(), time.monotonic()
    cluster.first.task("repair")
    seconds = time.monotonic() - began
    cpu = (cluster.cpu() - cpu - idle * seconds) / len(cluster.nodes)
    read, rate = max(node.metric(READ) for node in cluster.nodes) / cluster.bytes, cluster.bytes / seconds / 2**20
    print(f"{title}: {seconds:.1f} s, {rate:.2f} MiB/s of SSTables, {read:.2f} of them counted")
    print(f"  each replica, less its idle CPU: {cpu / cluster.compaction:.2f} compactions, {cpu / seconds:.2f} cores")


def measure_beside(cluster: Cluster, title: str, calm: float) -> None:
    read = cluster.first.metric(READ)
    beside = cluster.first.load(LOAD, nodes=cluster.nodes)["p99_us"]
    share = (cluster.first.metric(READ) - read) / cluster.bytes
    print(f"p99 beside {title}, which read {share:.0%}: {beside} µs, {beside / calm:.2f} times calm", flush=True)


def first(options: argparse.Namespace) -> None:
    """The first comparison of two equal replicas."""
    with ExitStack() as stack:
        cluster = Cluster(stack, options)
        cluster.join("a second node joins")
        print()
        forget_hashes(cluster)
        compare(cluster, "default settings")
        for words in ["create", "load --keys 20000"]:
            cluster.first.load(words, nodes=cluster.nodes)
        for _ in range(options.turns):
            forget_hashes(cluster)
            calm = cluster.first.load(LOAD, nodes=cluster.nodes)["p99_us"]
            cluster.first.command("repair", TABLE)
            measure_beside(cluster, "a repair", calm)
        cluster.first.command("keyspace", "alter", KEYSPACE, "--anti-entropy", "on")
        forget_hashes(cluster, "repair.seal_every=5s", is_idle=False)
        wait_for("the round", lambda: cluster.first.metric(READ) > cluster.bytes / 20)
        measure_beside(cluster, "a round that is behind", calm)
        cluster.first.cql().query("DROP KEYSPACE kula_load")
        cluster.first.command("keyspace", "alter", KEYSPACE, "--anti-entropy", "off")
        forget_hashes(cluster, "repair.seal_every=off", f"repair.budget={SMALL_BUDGET}")
        compare(cluster, "a budget of 4 MiB")


@contextmanager
def writing(cluster: Cluster, rate: int) -> Iterator[None]:
    """Overwrites, adds and deletes rows in random partitions, of which half are new."""
    server, is_over = cluster.first.cql(), threading.Event()

    def run() -> None:
        began, count = time.monotonic(), 0
        while not is_over.wait(max(0, began + count / rate - time.monotonic())):
            key, count = random.randrange(2 * cluster.rows // ROWS_A_PARTITION) << 16, count + 1
            row = f"k = {key} AND at = {FIRST_AT + random.randrange(2 * ROWS_A_PARTITION) * STEP}"
            server.query(f"{f'UPDATE {TABLE} SET state = 1' if count % 4 else f'DELETE FROM {TABLE}'} WHERE {row}")

    writer = threading.Thread(target=run)
    writer.start()
    try:
        yield
        if not writer.is_alive():
            raise SystemExit("the writes have failed")
    finally:
        is_over.set()
        writer.join()


def next_round(cluster: Cluster, title: str) -> None:
    def sealed_until() -> object:
        return json.loads(cluster.first.get(f"/v1/tombstone/{KEYSPACE}/t/any"))["sealed_until"]

    def counts(prefix: str) -> list[float]:
        return [node.metric(prefix) for node in cluster.nodes]

    before, read, cpu, began = sealed_until(), counts(READ), cluster.cpu(), time.monotonic()
    wait_for(title, lambda: sealed_until() != before, 3600, 0.5)
    most = max(now - then for now, then in zip(counts(READ), read, strict=True)) / cluster.bytes
    cells = [f"{time.monotonic() - began:.0f}", f"{most:.2%}", f"{(cluster.cpu() - cpu) / len(cluster.nodes):.1f}"]
    print(f"| {title} | {' | '.join(cells)} | {cluster.first.metric(PURGED):,.0f} |", flush=True)


def steady(options: argparse.Namespace) -> None:
    """Rounds and passes of three replicas under steady writes and deletes, with the default budget."""
    with ExitStack() as stack:
        cluster = Cluster(stack, options)
        cluster.join("a second node joins")
        cluster.join("a third node joins")
        cluster.first.command("keyspace", "alter", KEYSPACE, "--anti-entropy", "on")
        cluster.restart(f"repair.seal_every={options.every}s", f"repair.interval={options.every}s")
        print("\n| until the seal of | seconds | most that a node has read | CPU s of a node | tombstones dropped |")
        print("|---" * 5 + "|")
        with writing(cluster, options.rate):
            for number in range(1, options.turns + 1):
                next_round(cluster, f"round {number}")
            crash(cluster.nodes[2])
            for number in range(1, 4):
                next_round(cluster, f"round {number} after a kill")
        by_itself = cluster.first.metric(PURGED)
        if not by_itself:
            raise SystemExit("no tombstone has gone")
        # Tombstones over the large SSTables wait for a merge with those, which so little dead data does not justify.
        cluster.first.task("compact")
        print(f"\n`kula compact` has dropped {cluster.first.metric(PURGED) - by_itself:,.0f} further tombstones")


def main() -> None:
    parts = {part.__name__: part for part in [first, steady]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    add_options(parser)
    parser.add_argument("--turns", type=int, default=5, help="measurements of latency, or rounds")
    parser.add_argument("--every", type=int, default=20, help="seconds between two rounds, and between two passes")
    parser.add_argument("--rate", type=int, default=500, help="writes a second, of which a quarter are deletes")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

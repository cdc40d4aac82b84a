#!/usr/bin/env python3
"""Measures how soon a changed setting is in force and a cancelled scan stops, also under overload (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from indexes import Refused
from nodes import Node, wait_for
from scale import cluster

SECONDS_MAX = 2.0
TURNS = 9
# The table is read only by the scan, so its pages at the replicas show that scan alone.
SCAN = "SELECT count(*) FROM kula_load.scanned WHERE v = 'none' ALLOW FILTERING"
PAGES = 'kula_mailbox_taken_total{path="storage/shard/0",message="ReadRange"}'
QUIET_SECONDS = 1.0


def change_seconds(nodes: list[Node], turn: int) -> float:
    """From the start of the command until every node has shown the value."""
    value, began = f"{10 + turn}s", time.monotonic()
    nodes[turn % len(nodes)].command("config", "set", f"coordinator.read_timeout={value}")
    for node in nodes:
        shown = {it["key"]: it["value"] for it in json.loads(node.get("/v1/config"))}
        if shown["coordinator.read_timeout"] != value:
            raise ValueError(f"{node.name} lacks a change that the command has confirmed")
    return time.monotonic() - began


def scan_until_cancelled(node: Node) -> None:
    session = node.cql()
    while True:
        try:
            session.query(SCAN)
        except Refused as error:
            if "K1210" in str(error):
                return


def cancel_seconds(nodes: list[Node], turn: int) -> float:
    """From the start of the command until the last poll at which a replica had served a further page."""
    asked = nodes[(turn + 1) % len(nodes)]
    with ThreadPoolExecutor() as pool:
        scan = pool.submit(scan_until_cancelled, nodes[turn % len(nodes)])
        began = time.monotonic()

        def is_cancelled() -> bool:
            nonlocal began
            for query in json.loads(asked.get("/v1/cluster/queries"))["queries"]:
                if "scanned" in query["statement"]:
                    began = time.monotonic()
                    words = [asked.binary, "queries", "cancel", query["id"], "--at", f"http://{asked.host}:7080"]
                    if subprocess.run(words, capture_output=True, check=False).returncode in (0, 3):
                        return bool(scan.exception(timeout=60) is None)
            return False

        wait_for("a cancelled scan", is_cancelled, seconds=120)
    pages, stopped = sum(node.metric(PAGES) for node in nodes), time.monotonic()
    if not pages:
        raise ValueError(f"no node has the metric {PAGES}")
    while time.monotonic() < stopped + QUIET_SECONDS:
        if (now := sum(node.metric(PAGES) for node in nodes)) != pages:
            pages, stopped = now, time.monotonic()
    return stopped - began


def report(state: str, nodes: list[Node]) -> bool:
    is_met = True
    for name, measure in (("a changed setting is in force", change_seconds), ("a scan has stopped", cancel_seconds)):
        seconds = [measure(nodes, turn) for turn in range(TURNS)]
        print(f"| {name} | {state} | {statistics.median(seconds):.2f} s | {max(seconds):.2f} s |", flush=True)
        is_met &= max(seconds) <= SECONDS_MAX
    return is_met


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--address", default="127.94.0.1", help="the first node's loopback address")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rows", type=int, default=500_000)
    options = parser.parse_args()
    if not options.address.startswith("127."):
        parser.error("the address must be on loopback")
    with ExitStack() as stack:
        nodes = cluster(stack, options, options.nodes, "repair.seal_every=off", "node.threads=1")
        session = nodes[0].cql()
        session.query("CREATE TABLE kula_load.scanned (k int PRIMARY KEY, v text)")
        insert = "INSERT INTO kula_load.scanned (k, v) VALUES (?, ?)"
        session.load(insert, lambda key: [key.to_bytes(4, "big"), b"v" * 100], options.rows, 100)
        nodes[0].load("create")
        print("| figure | cluster | median | worst |\n|---|---|---|---|")
        is_met = report("idle", nodes)
        addresses = ",".join(f"{node.host}:9042" for node in nodes)
        words = f"bench load cql put --nodes {addresses} --connections 24 --pipeline 256 --keys 100000 --span 5m"
        load = stack.enter_context(subprocess.Popen([options.binary, *words.split()], stdout=subprocess.DEVNULL))
        stack.callback(load.kill)
        time.sleep(3)
        is_met &= report("overloaded", nodes)
        if load.poll() is not None:
            sys.exit("the load ended before the measurement did")
    sys.exit(0 if is_met else f"a figure is above {SECONDS_MAX} s")


if __name__ == "__main__":
    main()

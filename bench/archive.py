#!/usr/bin/env python3
"""Measures restores to a time on three nodes: the follower's cost and age, and the replay (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from changes import KEYS, TABLE, load
from nodes import Node, wait_for
from scale import cluster, run_part
from store import DELAY, Request, Store

URL = "s3://b/k"


def started(stack: ExitStack, options: argparse.Namespace) -> tuple[list[Node], Store]:
    store = stack.enter_context(Store((options.address, 0), Request))
    store.objects, store.delay = {}, DELAY
    threading.Thread(target=store.serve_forever, daemon=True).start()
    stack.callback(store.shutdown)
    os.environ.update(AWS_ACCESS_KEY_ID="bench", AWS_SECRET_ACCESS_KEY="bench", KULA_BACKUP_PASSPHRASE="bench")
    os.environ["AWS_ENDPOINT_URL_S3"] = f"http://{options.address}:{store.server_port}"
    nodes = cluster(stack, options, 3, "node.threads=1", "node.memory=2GiB", "storage.auto_snapshot=off")
    load(nodes, "create")
    return nodes, store


def times(store: Store) -> tuple[float, float]:
    """The two times of the newest chunk in the store, in seconds since 1970."""
    names = [path.rpartition("/")[2].split(".") for path in list(store.objects) if "/chunks/" in path]
    return max(((int(name[1]) / 1e3, int(name[2]) / 1e3) for name in names if len(name) == 3), default=(0, 0))


def catch_up(store: Store) -> str:
    """Waits until the archive has all writes so far, and returns a time with them."""
    now = time.time()
    wait_for("the follower is behind", lambda: times(store)[0] > now)
    seconds, millis = divmod(round(times(store)[1] * 1e3), 1000)
    return time.strftime(f"%Y-%m-%dT%H:%M:%S.{millis:03}Z", time.gmtime(seconds))


@contextmanager
def following(node: Node, store: Store) -> Iterator[Path]:
    """The archive and a follower, whose folder in /proc it gives."""
    node.command("backup", "archive", "--all")
    run = [node.binary, "backup", "follow", "--to", URL, "--at", f"http://{node.host}:7080"]
    with subprocess.Popen(run, stdout=subprocess.DEVNULL) as follower:
        try:
            catch_up(store)
            yield Path(f"/proc/{follower.pid}")
        finally:
            follower.terminate()
    node.command("backup", "archive", "--off")


def cost(options: argparse.Namespace) -> None:
    """The nodes' CPU for a put with a follower and without logs, in alternating turns."""
    with ExitStack() as stack:
        (nodes, store), turns = started(stack, options), dict[bool, list[float]]({False: [], True: []})
        load(nodes, f"load {KEYS} --span 600s --pipeline 4")
        for is_followed in [False, True, True, False] * options.rounds:
            with ExitStack() as turn:
                store.objects = {}
                if is_followed:
                    turn.enter_context(following(nodes[0], store))
                before = sum(node.cql().cpu() for node in nodes)
                done = load(nodes, f"put {KEYS} --span {options.seconds}s --pipeline 4")["operations"]
                if is_followed:
                    catch_up(store)
                nodes[0].task("flush")
                for node in nodes:
                    node.cql().settle()
                turns[is_followed].append((sum(node.cql().cpu() for node in nodes) - before) / done * 1e6)
        for is_followed, figures in turns.items():
            title = "with a follower" if is_followed else "without logs"
            print(f"{title}: {statistics.median(figures):.1f} µs a put, of", *(f"{it:.1f}" for it in figures))


def age(options: argparse.Namespace) -> None:
    """The age of the newest restorable time under load, and the follower's memory."""
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        nodes, store = started(stack, options)
        follower = stack.enter_context(following(nodes[0], store))
        for words in [f"--rate {options.rate}", "--pipeline 4"]:
            stored = sum(map(len, list(store.objects.values())))
            loading, ages = pool.submit(load, nodes, f"put {KEYS} --span {options.seconds}s {words}"), []
            while not loading.done():
                ages.append(time.time() - times(store)[0])
                time.sleep(0.1)
            catch_up(store)
            puts, stored = loading.result()["operations"], sum(map(len, list(store.objects.values()))) - stored
            peak = int((follower / "status").read_text().partition("VmHWM:")[2].split()[0]) / 1024
            rate = puts / options.seconds
            print(f"{rate:.0f} puts/s: age {statistics.median(ages):.1f} s, at most {max(ages):.1f} s;")
            print(f"  {stored / puts:.0f} bytes stored a put; the follower's peak is {peak:.0f} MiB")


def seconds_of_restore(node: Node, *words: str) -> float:
    began = time.monotonic()
    node.command("backup", "restore", "--from", URL, "--table", TABLE, "--as", "restored", *words)
    seconds = time.monotonic() - began
    node.cql().query("DROP TABLE bench.restored")
    return seconds


def replay(options: argparse.Namespace) -> None:
    """The time to restore the same rows from a backup and from the archive, in turns."""
    for keys in [options.keys, 10 * options.keys]:
        with ExitStack() as stack:
            nodes, store = started(stack, options)
            with following(nodes[0], store):
                empty = json.loads(nodes[0].command("backup", "create", "--to", URL, "--output", "json"))["backup"]
                load(nodes, f"load --keys {keys} --span 900s --pipeline 4")
                asked = catch_up(store)
            nodes[0].command("backup", "create", "--to", URL)
            ways = [[], ["--backup", empty, "--time", asked]]
            turns = [[seconds_of_restore(nodes[0], *words) for words in ways] for _ in range(options.rounds)]
            for title, seconds in zip(["backup", "archive"], zip(*turns, strict=True), strict=True):
                rate = keys / statistics.median(seconds)
                print(f"{keys} rows from the {title}: {rate:.0f} a second, in", *(f"{it:.1f} s" for it in seconds))


def main() -> None:
    parts = {part.__name__: part for part in [cost, age, replay]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.97.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--seconds", type=int, default=10, help="length of a turn")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--rate", type=int, default=2000, help="puts a second in the part age")
    parser.add_argument("--keys", type=int, default=60_000, help="rows of the smaller table in the part replay")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

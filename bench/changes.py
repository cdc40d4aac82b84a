#!/usr/bin/env python3
"""Measures the change feed on three nodes: its cost, delay, repeats and rate (bench/README.md)."""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import os
import random
import signal
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Any

from indexes import QUERY, QUORUM, sized
from nodes import PORTS, Node, wait_for
from scale import cluster, run_part

TABLE = "bench.lww"
KEYS = "--keys 200000"
WIDE = "kula_load.wide"
IDLE_FEEDS = 64


def load(nodes: list[Node], words: str, protocol: str = "binary") -> Any:
    addresses = ",".join(f"{node.host}:{PORTS[protocol]}" for node in nodes)
    pids = ",".join(str(node.pid) for node in nodes)
    run = ["bench", "load", protocol, *words.split(), "--nodes", addresses, "--pids", pids]
    return json.loads(nodes[0].command(*run) or "{}")


def started(stack: ExitStack, options: argparse.Namespace) -> list[Node]:
    nodes = cluster(stack, options, 3, "node.threads=1", "node.memory=2GiB", "storage.auto_snapshot=0s")
    load(nodes, "create")
    set_cdc(nodes, "true")
    return nodes


def set_cdc(nodes: list[Node], value: str) -> None:
    nodes[0].command("table", "alter", TABLE, "--option", f"cdc={value}")


def lines(node: Node, query: str, table: str = TABLE) -> Iterator[bytes]:
    with closing(http.client.HTTPConnection(node.host, PORTS["http"], timeout=60)) as connection:
        connection.request("GET", f"/changes/{table.replace('.', '/')}?{query}")
        rest, answer = b"", connection.getresponse()
        while part := answer.read1(1 << 20):
            *whole, rest = (rest + part).split(b"\n")
            yield from whole
        if answer.status != 200:
            raise ChildProcessError(rest.decode())


def cursor_of_now(node: Node, table: str = TABLE) -> str:
    return str([json.loads(line) for line in lines(node, "once=true", table)][-2]["cursor"])


def cost(options: argparse.Namespace) -> None:
    """The nodes' CPU for a put without cdc, with it, and beside idle feeds of other tables, in alternating turns."""
    with ExitStack() as stack:
        nodes, titles = started(stack, options), ["without cdc", "with cdc", f"and {IDLE_FEEDS} idle feeds"]
        turns: dict[str, list[float]] = {title: [] for title in titles}
        nodes[0].command("keyspace", "alter", "bench", "--anti-entropy", "off")
        idle = [f"kula_load.idle{number}" for number in range(8)]
        for table in idle:
            nodes[0].cql().query(f"CREATE TABLE {table} (k int PRIMARY KEY) WITH cdc = true")
        load(nodes, f"put {KEYS} --span 3s --pipeline 4")
        for title in [*titles, *reversed(titles)] * options.rounds:
            nodes[0].cql().query(f"TRUNCATE {TABLE}")
            set_cdc(nodes, "false" if title == titles[0] else "true")
            feeds = [lines(nodes[n % 3], "", idle[n % 8]) for n in range(IDLE_FEEDS if title == titles[2] else 0)]
            # The sockets hold the marks of a turn, so only the first line is read.
            if not all(b'"schema"' in next(feed) for feed in feeds):
                raise ChildProcessError("an idle feed has not begun")
            before = sum(node.cql().cpu() for node in nodes)
            done = load(nodes, f"put {KEYS} --span {options.seconds}s --pipeline 4")["operations"]
            feeds.clear()
            nodes[0].task("flush")
            turns[title].append((sum(node.cql().cpu() for node in nodes) - before) / done * 1e6)
        medians = [statistics.median(figures) for figures in turns.values()]
        for title, median, base in zip(titles, medians, [medians[0], *medians[:-1]], strict=True):
            print(f"{title}: {median:.1f} µs a put ({median / base:.2f} times), of", *map(round, turns[title]))


def with_wide_table(stack: ExitStack, options: argparse.Namespace) -> list[Node]:
    nodes = started(stack, options)
    nodes[0].cql().query(f"CREATE TABLE {WIDE} (k int, c int, v text, PRIMARY KEY (k, c)) WITH cdc = true")
    return nodes


def fill(node: Node, rows: int, partition_of: Callable[[int], int]) -> None:
    def row(number: int) -> list[bytes]:
        return [partition_of(number).to_bytes(4, "big"), number.to_bytes(4, "big"), b"v" * 20]

    node.cql().load(f"INSERT INTO {WIDE} (k, c, v) VALUES (?, ?, ?)", row, rows, 100)


def is_data(line: bytes) -> bool:
    if line.startswith(b'{"op":"error"'):
        raise ChildProcessError(line.decode())
    return not line.startswith((b'{"op":"mark"', b'{"op":"schema"', b'{"op":"end"'))


def events(options: argparse.Namespace) -> None:
    """The events for each changed row of a wide partition, with replicas that are late or were away."""
    with ExitStack() as stack:
        nodes, draw = with_wide_table(stack, options), random.Random(1)
        nodes[0].command("keyspace", "alter", "kula_load", "--hinted-handoff", "off")
        for rows in ["", "AND c > 100", "AND c = -1"]:
            nodes[0].cql().query(f"DELETE FROM {WIDE} WHERE k = 1 {rows}")
        fill(nodes[0], options.rows, lambda _: 1)
        fill(nodes[0], options.rows, lambda _: 2)
        nodes[0].task("repair")

        def update(k: int, among: int) -> int:
            texts = [f"UPDATE {WIDE} SET v = '{n}' WHERE k = {k} AND c = {draw.randrange(among)}" for n in range(3000)]
            bodies = (sized(text.encode()) + QUORUM + b"\0" for text in texts)
            return sum(1 for _ in nodes[0].cql().answers(QUERY, bodies, under_way=16))

        def with_pauses(k: int, among: int) -> int:
            with ThreadPoolExecutor(1) as pool:
                updating = pool.submit(update, k, among)
                for node in itertools.takewhile(lambda _: not updating.done(), itertools.cycle(nodes[1:])):
                    for sent in [signal.SIGSTOP, signal.SIGCONT]:
                        os.kill(node.pid, sent)
                        time.sleep(0.05)
                return updating.result()

        def with_repair() -> int:
            nodes[2].stop()
            changed = update(1, options.rows)
            nodes[2].start()
            wait_for("n3 is down", lambda: all('"answered":false' not in node.get("/changes") for node in nodes))
            nodes[0].task("repair")
            return changed

        count_events(nodes[0], "never deleted", lambda: with_pauses(2, options.rows))
        count_events(nodes[0], "once deleted", lambda: with_pauses(1, options.rows))
        count_events(nodes[0], "once deleted, 20 hot rows", lambda: with_pauses(1, 20))
        count_events(nodes[0], "once deleted, a node away and repaired", with_repair)


def count_events(node: Node, title: str, change: Callable[[], int]) -> None:
    cursor, count, end = cursor_of_now(node, WIDE), 0, ""
    with ThreadPoolExecutor(1) as pool:
        changing = pool.submit(change)
        for line in lines(node, f"cursor={cursor}", WIDE):
            count += is_data(line)
            if changing.done() and line.startswith(b'{"op":"mark"'):
                mark = json.loads(line)
                end = end or mark["now"]
                if (mark["complete_until"] or "") > end and mark["covers"] == "all":
                    break
        print(f"{title}: {count} events for {changing.result()} changes, {count / changing.result():.3f} each")


def breaks(options: argparse.Namespace) -> None:
    """The events that a consumer gets again if it resumes from its last mark, at another node."""
    with ExitStack() as stack:
        nodes = with_wide_table(stack, options)
        fill(nodes[0], options.rows, lambda _: 0)
        nodes[0].task("repair")
        cursor = cursor_of_now(nodes[0], WIDE)
        fill(nodes[0], 20_000, lambda number: 1 + number)
        count_repeats(nodes, "a backlog", cursor, 20_000)
        cursor = cursor_of_now(nodes[0], WIDE)
        nodes[0].cql().query(f"DELETE FROM {WIDE} USING TIMESTAMP 1 WHERE k = 0")
        count_repeats(nodes, "a replacement", cursor, options.rows)


def count_repeats(nodes: list[Node], title: str, cursor: str, rows: int) -> None:
    seen, repeats, draw = set[bytes](), list[int](), random.Random(1)
    for number, length in enumerate([*(draw.randrange(rows // 20, rows // 10) for _ in range(10)), None]):
        repeats.append(0)
        for line in itertools.islice(lines(nodes[number % 3], f"cursor={cursor}&once=true", WIDE), length):
            if line.startswith(b'{"op":"mark"'):
                cursor = json.loads(line)["cursor"]
            elif is_data(line) and line.startswith(b'{"op":"upsert"'):
                repeats[-1] += line in seen
                seen.add(line)
    if len(seen) != rows:
        raise ChildProcessError(f"{title}: {len(seen)} of {rows} rows have come")
    print(f"{title}: at most {max(repeats)} events repeated after a break, of", *repeats[1:])


def delay(options: argparse.Namespace) -> None:
    """The time from a put's acknowledgement to its event beside a load, and the share of repeated events."""
    with ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        nodes = started(stack, options)
        measure_delay(nodes, pool, options, "three nodes")
        nodes[2].stop()
        wait_for("n3 is still up", lambda: '"answered":false' in nodes[0].get("/changes"))
        measure_delay(nodes[:2], pool, options, "a node down")


def measure_delay(nodes: list[Node], pool: ThreadPoolExecutor, options: argparse.Namespace, title: str) -> None:
    seen: dict[str, float] = {}
    versions: list[bytes] = []
    is_over = threading.Event()

    def consume(cursor: str) -> None:
        for line in lines(nodes[0], f"cursor={cursor}"):
            if line.startswith(b'{"op":"upsert","key":{"key":"0x2d'):
                seen.setdefault(bytes.fromhex(json.loads(line)["key"]["key"][2:]).decode(), time.monotonic())
            elif line.startswith(b'{"op":"upsert"'):
                versions.append(line[:64] + line[-48:])
            elif is_over.is_set():
                return

    consumer = pool.submit(consume, cursor_of_now(nodes[0]))
    before = sum(node.cql().cpu() for node in nodes)
    loading = pool.submit(load, nodes, f"put {KEYS} --span {options.seconds}s --rate {options.rate}")
    acknowledged: dict[str, float] = {}
    probes = http.client.HTTPConnection(nodes[1].host, PORTS["http"], timeout=60)
    while not loading.done():
        key = f"-{title.replace(' ', '-')}-{len(acknowledged)}"
        probes.request("PUT", f"/kv/{TABLE.replace('.', '/')}/{key}", b"probe")
        probes.getresponse().read()
        acknowledged[key] = time.monotonic()
        time.sleep(0.01)
    cores = (sum(node.cql().cpu() for node in nodes) - before) / options.seconds
    wait_for("events are missing", lambda: acknowledged.keys() <= seen.keys() or consumer.done(), seconds=60)
    is_over.set()
    consumer.result()
    delays = statistics.quantiles([(seen[key] - at) * 1e3 for key, at in acknowledged.items()], n=100)
    repeated = 100 * (1 - len(set(versions)) / len(versions))
    print(f"{title}: p50 {delays[49]:.0f} ms, p99 {delays[98]:.0f} ms of {len(acknowledged)} probes;", end=" ")
    print(f"{repeated:.2f} % of {len(versions)} events repeated; the nodes took {cores:.2f} cores")


def catch_up(options: argparse.Namespace) -> None:
    """The rate of a consumer that is behind, and of a snapshot, beside that of gets over HTTP."""
    with ExitStack() as stack:
        nodes = started(stack, options)
        cursor = cursor_of_now(nodes[0])
        load(nodes, f"load {KEYS} --span 600s --pipeline 4")
        nodes[0].task("flush")
        for _ in range(options.rounds):
            gets = load(nodes, f"get {KEYS} --span {options.seconds}s", "http")["operations"] / options.seconds
            for title, query in [("log", f"cursor={cursor}"), ("snapshot", "snapshot=true")]:
                began, memory = time.monotonic(), nodes[0].mebibytes()
                rows = sum(line.startswith(b'{"op":"upsert"') for line in lines(nodes[0], f"{query}&once=true"))
                rate, grown = rows / (time.monotonic() - began), nodes[0].mebibytes() - memory
                print(f"{title}: {rows} events, {rate:.0f}/s, {rate / gets:.2f} of {gets:.0f} gets/s; {grown:+.0f} MiB")


def main() -> None:
    parts = {part.__name__: part for part in [cost, events, breaks, delay, catch_up]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.96.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--seconds", type=int, default=10, help="length of a turn")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--rate", type=int, default=2000, help="puts a second in the part delay")
    parser.add_argument("--rows", type=int, default=100_000, help="rows of a wide partition, a multiple of 100")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures joins, a replacement, a healing, a restore and a cleanup beside one compaction (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import os
import random
import struct
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from indexes import BATCH, QUERY, QUORUM, cpu_seconds, listed, sized
from nodes import Node, loopback_bytes, wait_for
from scale import run_part, thread_times

KEYSPACE, TABLE = "moves", "moves.t"
# Stands for the first bytes of the partition key in a batch that is sent many times.
KEY_MARK = b"\xfeKULA\xfd"
ROWS_AT_ONCE, BATCHES_A_ROUND, VARIANTS = 100, 2_000, 200


@dataclass
class Shape:
    columns: str
    insert: str
    # The values of a row, by the number of its batch and its place there.
    row: Callable[[int, int], list[bytes]]
    batches_a_partition: int


def reading(batch: int, at: int) -> list[bytes]:
    moment = struct.pack(">q", 1_700_000_000_000 + (batch % 10 * ROWS_AT_ONCE + at) * 10_000)
    floats = [struct.pack(">f", round(random.gauss(mean, 3), 1)) for mean in (20, 60)]
    return [KEY_MARK + bytes(2), moment, *floats, *(struct.pack(">i", random.randrange(most)) for most in (4, 100))]


def profile(_: int, at: int) -> list[bytes]:
    def words(count: int) -> list[bytes]:
        return sorted(b"word%d" % number for number in random.sample(range(5_000), count))

    tags = struct.pack(">i", 4) + b"".join(map(sized, words(4)))
    scores = struct.pack(">i", 3) + b"".join(sized(word) + sized(random.randbytes(4)) for word in words(3))
    return [KEY_MARK + struct.pack(">H", at), b" ".join(words(2)), tags, scores]


SHAPES = {
    "wide": Shape(
        "k bigint, at timestamp, heat float, wet float, state int, charge int, PRIMARY KEY (k, at)",
        "(k, at, heat, wet, state, charge) VALUES (?, ?, ?, ?, ?, ?)",
        reading,
        10,
    ),
    "collections": Shape(
        "k bigint PRIMARY KEY, name text, tags set<text>, scores map<text, int>",
        "(k, name, tags, scores) VALUES (?, ?, ?, ?)",
        profile,
        1,
    ),
}


@dataclass
class Cost:
    cpu: float
    written: int
    sent: int
    # Nanoseconds on a core, by the name of the threads.
    threads: Counter[str]

    def __sub__(self, other: Cost) -> Cost:
        threads = self.threads - other.threads
        return Cost(self.cpu - other.cpu, self.written - other.written, self.sent - other.sent, threads)


def written_bytes(node: Node) -> int:
    return int(Path(f"/proc/{node.pid}/io").read_text().partition("\nwrite_bytes:")[2].split()[0])


class Cluster:
    """Its one keyspace has three replicas by default, so each of the first three nodes gets all data."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace, replicas: int = 3) -> None:
        self.stack, self.options, self.nodes = stack, options, list[Node]()
        self.first = self.add(1)
        replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {replicas}}}"
        self.first.cql().query(f"CREATE KEYSPACE {KEYSPACE} WITH replication = {replication}")
        self.first.cql().query(f"CREATE TABLE {TABLE} ({SHAPES[options.shape].columns}) WITH gc_grace_seconds = 0")
        # Comparisons in the background would count as a move's work.
        self.first.command("keyspace", "alter", KEYSPACE, "--anti-entropy", "off")
        self.rows = self.load(SHAPES[options.shape])
        self.first.task("compact")
        self.bytes, self.compaction = self.first.metric("kula_storage_sstable_bytes"), 0.0
        print(f"{self.rows:,} rows in {self.bytes / 1e6:,.0f} MB; sizes are multiples of what the receiver gets\n")
        print("| work | seconds | CPU s for each GB | compactions | written | sent | whole | threads | peak MiB |")
        print("|---" * 9 + "|")
        with self.measuring("one compaction", self.first):
            self.first.task("compact")

    def add(self, number: int) -> Node:
        prefix, shards = self.options.address.rpartition(".")[0], self.options.shards[min(number, 2) - 1]
        settings = [f"join.seeds={prefix}.1:7000", "join.expect=1", "join.auto_commit=false", "repair.seal_every=off"]
        settings += [f"storage.shards={shards}", *self.options.set]
        node = self.stack.enter_context(Node(self.options.binary, f"n{number}", f"{prefix}.{number}", *settings))
        node.spawn()
        self.nodes.append(node)
        if number == 1:
            wait_for("the first node", node.is_ready)
        return node

    def load(self, shape: Shape) -> int:
        server, sent = self.first.cql(), 0
        statement = b"\1" + server.prepare(f"INSERT INTO {TABLE} {shape.insert}")
        rows = ((statement + listed(shape.row(it, at)) for at in range(ROWS_AT_ONCE)) for it in range(VARIANTS))
        variants = [struct.pack(">BH", 1, ROWS_AT_ONCE) + b"".join(batch) + QUORUM + b"\0" for batch in rows]
        while self.stored_bytes() < self.options.megabytes * 1e6:
            numbers = range(sent, sent := sent + BATCHES_A_ROUND)
            keys = ((it, (it // shape.batches_a_partition).to_bytes(len(KEY_MARK), "big")) for it in numbers)
            for _ in server.answers(BATCH, (variants[it % VARIANTS].replace(KEY_MARK, key) for it, key in keys), 8):
                pass
        self.first.task("flush")
        return sent * ROWS_AT_ONCE

    def cost(self) -> Cost:
        threads = Counter[str]()
        for (name, _), nanos in (it for node in self.nodes for it in thread_times(node).items()):
            threads[name] += nanos
        cpu, written = self.cpu(), sum(map(written_bytes, self.nodes))
        return Cost(cpu, written, loopback_bytes(), threads)

    def cpu(self) -> float:
        return sum(cpu_seconds(node.pid) for node in self.nodes)

    def stored_bytes(self) -> float:
        return sum(node.metric("kula_storage_sstable_bytes") for node in self.nodes)

    def rest(self) -> None:
        """Waits until compaction has nothing left to do."""
        before = -1.0
        while (now := self.cpu()) - before > 0.02 * len(self.nodes):
            before = now
            time.sleep(0.5)

    @contextmanager
    def measuring(self, title: str, receiver: Node, share: float = 1) -> Iterator[None]:
        """`share` is the part of the table that the work concerns."""
        Path(f"/proc/{receiver.pid}/clear_refs").write_text("5")
        before, began = self.cost(), time.monotonic()
        yield
        seconds = time.monotonic() - began
        self.rest()
        cost, size = self.cost() - before, self.bytes * share
        self.compaction = self.compaction or cost.cpu
        whole = receiver.metric('kula_streaming_sstable_bytes_total{how="whole"}') / size
        cells = [f"{seconds:.1f}", f"{cost.cpu / size * 1e9:.1f}", f"{cost.cpu / share / self.compaction:.2f}"]
        cells += [f"{cost.written / size:.2f}", f"{cost.sent / size:.2f}", f"{whole:.0%}"]
        shown = dict.fromkeys([*(name for name, _ in cost.threads.most_common(2)), "metadata"])
        cells.append(", ".join(f"{name} {cost.threads[name] / 1e9 / cost.cpu:.0%}" for name in shown))
        print(f"| {title} | {' | '.join(cells)} | {receiver.mebibytes('VmHWM'):.0f} |", flush=True)

    def plan(self, *words: str) -> str:
        """Stages a change once the members know the new node, and returns the version of the plan."""
        run = [self.options.binary, "plan", *words, "--at", f"http://{self.first.host}:7080"]
        wait_for("a plan", lambda: subprocess.run(run, capture_output=True, check=False).returncode == 0, 60, 0.5)
        return str(json.loads(self.first.get("/v1/plan"))["version"])

    def commit(self, version: str) -> None:
        self.first.command("plan", "commit", "--version", version)
        wait_for("the transfer", lambda: not json.loads(self.first.get("/v1/plan"))["transfer"], 3600, 0.5)

    def join(self, title: str, share: float = 1) -> None:
        node = self.add(len(self.nodes) + 1)
        version = self.plan("join", node.name)
        with self.measuring(title, node, share):
            self.commit(version)

    def seal(self) -> None:
        """Lets two rounds seal all data. Rounds are off otherwise, because they would count as a move's work."""

        def sealed_until() -> object:
            return json.loads(self.first.get(f"/v1/tombstone/{KEYSPACE}/t/any"))["sealed_until"]

        self.first.command("keyspace", "alter", KEYSPACE, "--anti-entropy", "on")
        self.restart("repair.seal_every=5s", f"repair.budget={1 << 40}")
        wait_for("a seal", lambda: bool(sealed_until()), 3600, 1)
        first = sealed_until()
        wait_for("a second seal", lambda: sealed_until() != first, 3600, 1)
        self.first.command("keyspace", "alter", KEYSPACE, "--anti-entropy", "off")
        self.restart("repair.seal_every=off")

    def restart(self, *settings: str) -> None:
        for node in self.nodes:
            node.stop()
            node.settings += settings
            node.spawn()
        wait_for("the start", lambda: all(node.is_ready() for node in self.nodes))
        self.rest()

    def check(self, node: Node, table: str = TABLE) -> None:
        """Counts the rows at ONE, which a node reads from its own copy."""
        if not self.options.count:
            return
        server = node.cql()
        server.socket.settimeout(3600)
        answer = server.ask(QUERY, sized(f"SELECT count(*) FROM {table}".encode()) + b"\0\1\0")
        if (rows := int.from_bytes(answer[-8:], "big")) != self.rows:
            raise SystemExit(f"{node.name} has {rows} rows instead of {self.rows}")


def join(options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, options)
        cluster.join("a second node joins")
        cluster.check(cluster.nodes[1])


def restore(options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        cluster, store = Cluster(stack, options), f"file://{stack.enter_context(tempfile.TemporaryDirectory())}"
        os.environ["KULA_BACKUP_PASSPHRASE"] = "the passphrase of a benchmark"
        cluster.first.command("backup", "create", "--to", store)
        with cluster.measuring("a restore under another name", cluster.first):
            cluster.first.command("backup", "restore", "--from", store, "--table", TABLE, "--as", "restored")
        cluster.check(cluster.first, f"{KEYSPACE}.restored")
        cluster.nodes.pop().stop()
        node = cluster.add(1)
        with cluster.measuring("a restore into a new cluster", node):
            node.command("backup", "restore", "--from", store)
        cluster.check(node)


def cleanup(options: argparse.Namespace) -> None:
    """A second node takes half of a keyspace with one replica."""
    with ExitStack() as stack:
        cluster = Cluster(stack, options, replicas=1)
        cluster.join("a second node joins", 1 / 2)
        with cluster.measuring("the cleanup of the first", cluster.first):
            wait_for("the cleanup", lambda: cluster.stored_bytes() < 1.02 * cluster.bytes, 3600, 0.25)


def replicas(options: argparse.Namespace) -> None:
    """Three replicas of sealed data. One is replaced, then loses its SSTables, and then a fourth node joins."""
    with ExitStack() as stack:
        cluster = Cluster(stack, options)
        cluster.join("a second node joins")
        cluster.join("a third node joins")
        cluster.seal()
        cluster.nodes.pop().stop()
        node = cluster.add(3)
        version = cluster.plan("replace", node.name)
        with cluster.measuring("a replacement", node):
            cluster.commit(version)
        cluster.check(node)
        node.stop()
        for file in node.data.glob("shard-*/*.db"):
            file.unlink()
        node.spawn("--accept-loss")
        wait_for("the start", node.is_ready)
        with cluster.measuring("a healing", node):
            wait_for("the healing", lambda: not node.metric("kula_repair_incomplete_ranges"), 3600, 0.25)
        cluster.check(node)
        cluster.join("a fourth node joins", 3 / 4)
        with cluster.measuring("the cleanup of three nodes", cluster.first, 3):
            wait_for("the cleanup", lambda: cluster.stored_bytes() < 3.15 * cluster.bytes, 3600, 0.25)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `Cluster` reads."""
    parser.add_argument("--address", default="127.92.0.1", help="on loopback; the nodes take the first ones of its /24")
    parser.add_argument("--shape", choices=SHAPES, default="wide")
    parser.add_argument("--megabytes", type=int, default=1_000, help="size of one copy on disk")
    parser.add_argument("--shards", type=int, nargs=2, default=[2, 2], help="of the first node, and of the others")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of all nodes")


def main() -> None:
    parts = {part.__name__: part for part in [join, replicas, restore, cleanup]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    add_options(parser)
    parser.add_argument("--no-count", dest="count", action="store_false", help="do not count the rows that arrive")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

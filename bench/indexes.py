#!/usr/bin/env python3
"""Measures secondary indexes on one node, which it starts (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import os
import random
import socket
import ssl
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

ERROR, STARTUP, QUERY, PREPARE, EXECUTE, BATCH = 0x00, 0x01, 0x07, 0x09, 0x0A, 0x0D
QUORUM = struct.pack(">H", 4)
WARNINGS = 0x08
UNDER_WAY = 32
KEYSPACE = "kula_indexes"


class Refused(Exception):
    pass


def sized(value: bytes) -> bytes:
    return struct.pack(">i", len(value)) + value


def listed(values: list[bytes]) -> bytes:
    return struct.pack(">H", len(values)) + b"".join(map(sized, values))


def number(value: int) -> bytes:
    return struct.pack(">I", value % 2**32)


def row_count(answer: bytes) -> int:
    """Skips the metadata of a last page whose columns have native types."""
    at = 12
    for type_bytes in [0, 0] + [2] * int.from_bytes(answer[8:12], "big"):
        at += 2 + int.from_bytes(answer[at : at + 2], "big") + type_bytes
    return int.from_bytes(answer[at : at + 4], "big")


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Server:
    """A connection in protocol 4, and the process that serves it. A driver would be slower than the servers."""

    def __init__(self, host: str, pid: int, source: str = "", tls: ssl.SSLContext | None = None) -> None:
        self.socket, self.pid = socket.create_connection((host, 9042), 120, (source, 0)), pid
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.input = self.socket.makefile("rb")
        self.ask(STARTUP, b"\0\1\0\x0bCQL_VERSION\0\x053.4.7")

    def answers(self, opcode: int, bodies: Iterable[bytes], under_way: int = UNDER_WAY) -> Iterator[bytes]:
        free = list(range(under_way))
        for body in bodies:
            if not free:
                yield self.answer(free)
            self.send(opcode, body, free.pop())
        while len(free) < under_way:
            yield self.answer(free)

    def send(self, opcode: int, body: bytes, stream: int) -> None:
        self.socket.sendall(struct.pack(">BBhBi", 4, 0, stream, opcode, len(body)) + body)

    def answer(self, free: list[int]) -> bytes:
        _, flags, stream, opcode, length = struct.unpack(">BBhBi", self.input.read(9))
        body = self.input.read(length)
        free.append(stream)
        if flags & WARNINGS:
            count, body = int.from_bytes(body[:2], "big"), body[2:]
            for _ in range(count):
                body = body[2 + int.from_bytes(body[:2], "big") :]
        if opcode == ERROR:
            raise Refused(body[6:].decode(errors="replace"))
        return body

    def ask(self, opcode: int, body: bytes) -> bytes:
        return next(self.answers(opcode, [body]))

    def query(self, text: str) -> bytes:
        return self.ask(QUERY, sized(text.encode()) + QUORUM + b"\0")

    def prepare(self, text: str) -> bytes:
        answer = self.ask(PREPARE, sized(text.encode()))
        return answer[4 : 6 + int.from_bytes(answer[4:6], "big")]

    def load(self, text: str, row: Callable[[int], list[bytes]], rows: int, at_once: int) -> None:
        statement = b"\1" + self.prepare(text)
        parts = ([statement + listed(row(key + n)) for n in range(at_once)] for key in range(0, rows, at_once))
        batches = (struct.pack(">BH", 1, at_once) + b"".join(part) + QUORUM + b"\0" for part in parts)
        for _ in self.answers(BATCH, batches, under_way=4):
            pass

    def select(self, text: str, values: Iterable[bytes], under_way: int) -> tuple[float, float]:
        """Seconds of the clock and of the server's CPU for each query, which must return ten rows."""
        statement, began, cpu, count = self.prepare(text), time.monotonic(), self.cpu(), 0
        bodies = (statement + QUORUM + b"\1" + listed([value]) for value in values)
        for answer in self.answers(EXECUTE, bodies, under_way):
            if row_count(answer) != 10:
                raise Refused(f"{text} has not returned ten rows")
            count += 1
        return (time.monotonic() - began) / count, (self.cpu() - cpu) / count

    def wait_for(self, text: str) -> None:
        """Repeats a query until its index is built."""
        end = time.monotonic() + 600
        while True:
            try:
                self.query(text)
                return
            except Refused:
                if time.monotonic() > end:
                    raise
                time.sleep(0.02)

    def cpu(self) -> float:
        return cpu_seconds(self.pid)

    def peak_mebibytes(self) -> float:
        """The highest resident memory since the last call."""
        status = Path(f"/proc/{self.pid}/status").read_text()
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024

    def settle(self) -> None:
        before = -1.0
        while self.cpu() - before > 0.03:
            before = self.cpu()
            time.sleep(0.3)


@dataclass
class Node:
    binary: str
    host: str
    server: Server

    def run(self, *words: str) -> str:
        return subprocess.run([self.binary, *words], check=True, stdout=subprocess.PIPE, text=True).stdout

    def command(self, *words: str) -> str:
        return self.run(*words, "--at", f"http://{self.host}:7080")


@contextmanager
def started(binary: str, host: str) -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as data:
        words = f"node --name n1 --address {host} --expect 1 --seed {host}:7000 --set log.level=error".split()
        words.append("--set=storage.reserve=1GiB")
        process = subprocess.Popen([binary, *words, "--data", f"{data}/n1"], stdout=subprocess.DEVNULL)
        try:
            yield Node(binary, host, connected(host, process))
        finally:
            process.terminate()
            process.wait()


def connected(host: str, process: subprocess.Popen[bytes]) -> Server:
    for _ in range(100):
        time.sleep(0.3)
        if process.poll() is not None:
            break
        try:
            return with_keyspace(Server(host, process.pid))
        except (OSError, Refused):
            continue
    raise SystemExit(f"no node has started at {host}")


def with_keyspace(server: Server) -> Server:
    server.query(f"DROP KEYSPACE IF EXISTS {KEYSPACE}")
    server.query(f"CREATE KEYSPACE {KEYSPACE} WITH replication = {{'class':'SimpleStrategy','replication_factor':1}}")
    server.query(f"USE {KEYSPACE}")
    return server


def warm(turn: Callable[[], float]) -> None:
    """Takes turns until four of them save less than 5 % of the cost."""
    costs = [turn() for _ in range(5)]
    while min(costs[-4:]) < 0.95 * min(costs[:-4]):
        costs.append(turn())


def puts(node: Node, seconds: int) -> None:
    def load(*words: str) -> str:
        return node.run("bench", "load", "cql", *words, "--shape", "row", "--nodes", f"{node.host}:9042")

    rates: dict[int, list[float]] = {0: [], 1: [], 3: []}
    costs: dict[int, list[float]] = {0: [], 1: [], 3: []}
    for count in [*rates] * 5:
        load("create")
        for column in ["age", "email", "state"][:count]:
            node.server.query(f"CREATE INDEX ON kula_load.users ({column}) USING 'sai'")
        cpu = node.server.cpu()
        turn = load("put", "--span", f"{seconds}s", "--keys", "10000000", "--connections", "4", "--pipeline", "32")
        node.command("flush")
        node.server.settle()
        rates[count].append(json.loads(turn)["operations"] / seconds)
        costs[count].append((node.server.cpu() - cpu) / json.loads(turn)["operations"])
        node.server.query("DROP TABLE kula_load.users")
    for count in rates:
        ratios = sorted(own / plain for own, plain in zip(rates[count], rates[0]))
        rate, cost = statistics.median(rates[count]), statistics.median(costs[count])
        print(f"puts with {count} indexes: {rate:.0f}/s, {cost * 1e6:.1f} µs of CPU,", end=" ")
        print(f"{statistics.median(ratios):.2f} x the rate without ({ratios[0]:.2f} to {ratios[-1]:.2f})")


def fill(server: Server, rows: int) -> None:
    """Ten rows share each value of v. The values of u are distinct."""
    server.query(f"CREATE TABLE t{rows} (k int PRIMARY KEY, v int, u int, name text)")

    def row(key: int) -> list[bytes]:
        return [number(key), number(key % (rows // 10)), number(key * 0x9E3779B9), f"user-{key}@example.org".encode()]

    server.load(f"INSERT INTO t{rows} (k, v, u, name) VALUES (?, ?, ?, ?)", row, rows, at_once=50)


def build(node: Node, rows: int) -> None:
    def timed(work: Callable[[], object]) -> str:
        node.server.settle()
        began, cpu = time.monotonic(), node.server.cpu()
        work()
        return f"{time.monotonic() - began:.2f} s with {node.server.cpu() - cpu:.2f} s of CPU"

    def index() -> None:
        node.server.query(f"CREATE INDEX distinct_values ON t{rows} (u) USING 'sai'")
        node.server.wait_for(f"SELECT k FROM t{rows} WHERE u = 0")

    # A second run of SSTables gives the compaction something to merge.
    for key in range(100):
        node.server.query(f"UPDATE t{rows} SET name = '' WHERE k = {key}")
    node.command("flush")
    compaction = timed(lambda: node.command("task", "watch", node.command("compact").strip()))
    node.server.peak_mebibytes()
    before, building = node.server.peak_mebibytes(), timed(index)
    memory = node.server.peak_mebibytes() - before
    [shown] = json.loads(node.command("table", "show", f"{KEYSPACE}.t{rows}", "--output", "json"))["indexes"]
    print(f"index on {rows} distinct ints: {shown['disk_bytes'] / rows:.1f} B a row,", end=" ")
    print(f"built in {building} and {memory:.0f} MiB more; a compaction took {compaction}")
    node.server.query("DROP INDEX distinct_values")


def searches(node: Node, cassandra: Server | None, rows: int) -> None:
    sides = [("Kula", node.server, rows), ("Kula", node.server, rows // 10)]
    for _, server, size in sides:
        fill(server, size)
        node.command("flush")
        if size == rows:
            build(node, rows)
    if cassandra:
        fill(with_keyspace(cassandra), rows)
        sides.append(("Cassandra", cassandra, rows))
    for _, server, size in sides:
        server.query(f"CREATE INDEX ON t{size} (v) USING 'sai'")
        server.wait_for(f"SELECT k FROM t{size} WHERE v = 0")

    def turn(server: Server, size: int) -> float:
        values = (number(random.randrange(size // 10)) for _ in range(5_000))
        return server.select(f"SELECT * FROM t{size} WHERE v = ?", values, UNDER_WAY)[1]

    for _, server, size in sides:
        warm(partial(turn, server, size))
    rounds = [[turn(server, size) for _, server, size in sides] for _ in range(5)]
    for at, (name, _, size) in enumerate(sides):
        cost, ratio = statistics.median(it[at] for it in rounds), statistics.median(it[0] / it[at] for it in rounds)
        print(f"10 of {size} rows, {name}: {cost * 1e6:.0f} µs of CPU; the first line is {ratio:.2f} x this")
    if cassandra:
        cassandra.query(f"DROP KEYSPACE {KEYSPACE}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--address", default="127.93.0.1", help="a free loopback address for the node")
    parser.add_argument("--only", choices=["puts", "searches"])
    parser.add_argument("--rows", type=int, default=1_000_000, help="a multiple of 500")
    parser.add_argument("--seconds", type=int, default=4, help="length of a turn of puts")
    help = f"the loopback address and process of a Cassandra, whose keyspace {KEYSPACE} is replaced"
    parser.add_argument("--cassandra", nargs=2, metavar=("ADDRESS", "PID"), help=help)
    arguments = parser.parse_args()
    if not all(host.startswith("127.") for host in [arguments.address, *(arguments.cassandra or [])[:1]]):
        parser.error("only loopback addresses take load")
    if arguments.rows <= 0 or arguments.rows % 500:
        parser.error("--rows is a positive multiple of 500")
    cassandra = Server(arguments.cassandra[0], int(arguments.cassandra[1])) if arguments.cassandra else None
    parts: dict[str, Callable[[Node], None]] = {
        "puts": lambda node: puts(node, arguments.seconds),
        "searches": lambda node: searches(node, cassandra, arguments.rows),
    }
    random.seed(1)
    for name, part in parts.items():
        if arguments.only in (None, name):
            with started(arguments.binary, arguments.address) as node:
                part(node)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures whether nodes stay within their means: under overload, bursts, a large row and logins (bench/README.md)."""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import os
import random
import selectors
import ssl
import struct
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial

from indexes import ERROR, EXECUTE, QUERY, QUORUM, Refused, Server, listed, number, sized
from nodes import PORTS, Node, loopback_bytes, wait_for
from scale import cluster, run_part

AUTH_RESPONSE = 0x0F
ELEMENT_BYTES = 4_096
READERS = 16
CROWD = 400
FEEDS = 64
SEARCHERS = 6
VECTORS, DIMENSIONS = 20_000, 128
WHOLE = "collection_count(m)"
LOADED = "kula_load.blobs"
SMALL_ROW = "SELECT name FROM kula_load.wide WHERE k = 0"
# The reads, the connections and the client addresses of each burst.
BURSTS = [(100_000, 400, 4), (1_000_000, 250, 1), (1_000_000, 1_000, 4), (1_000_000, 3_000, 3_000)]
OVERLOADED = 0x1001
# Protocol, operation and options of the loads that run at once.
OVERLOADS = [
    ("cql", "mixed --keys 20000 --connections 120 --pipeline 64"),
    ("cql", "mixed --keys 100 --first-key 50000 --value-bytes 1000000 --connections 60 --pipeline 2"),
    ("cql", "conditional --keys 20000 --connections 60 --pipeline 16"),
    ("http", "mixed --keys 1000 --value-bytes 60000 --connections 300"),
    ("binary", "mixed --keys 1000 --value-bytes 60000 --connections 120 --pipeline 16"),
]


@contextmanager
def repeated(works: dict[str, list[Callable[[], object]]], pause: float = 0) -> Iterator[Counter[str]]:
    """Repeats each work on a thread of its own until the block ends, and counts the outcomes."""
    counts: Counter[str] = Counter()
    over, lock = threading.Event(), threading.Lock()

    def repeat(name: str, work: Callable[[], object]) -> None:
        while not over.wait(pause):
            try:
                work()
                outcome = name
            except (Refused, OSError, struct.error, subprocess.CalledProcessError, http.client.HTTPException) as error:
                kind = "".join(it for it in str(error)[:130] if it.isprintable() and not it.isdigit())
                outcome = f"{name} failed: {kind[:110]}"
                time.sleep(0.01)
            with lock:
                counts[outcome] += 1

    with ThreadPoolExecutor(sum(map(len, works.values()))) as pool:
        runs = [pool.submit(repeat, name, work) for name, each in works.items() for work in each]
        try:
            yield counts
        finally:
            over.set()
    for run in runs:
        run.result()


def show(counts: Counter[str]) -> None:
    for name, count in sorted(counts.items()):
        print(f"  {count:>8} {name}", flush=True)


def with_large_row(nodes: list[Node], mebibytes: int) -> None:
    server = nodes[0].cql()
    server.query("CREATE TABLE kula_load.wide (k int PRIMARY KEY, name text, m map<int, blob>)")
    for key in [0, 1]:
        server.query(f"INSERT INTO kula_load.wide (k, name) VALUES ({key}, 'row {key}')")
    update = server.prepare("UPDATE kula_load.wide SET m = m + ? WHERE k = 1") + QUORUM + b"\1"

    def is_added(keys: range) -> bool:
        """A node refuses writes while its flushes are behind."""
        elements = b"".join(sized(number(key)) + sized(os.urandom(ELEMENT_BYTES)) for key in keys)
        try:
            server.ask(EXECUTE, update + listed([number(len(keys)) + elements]))
        except Refused as refusal:
            if "K0303" not in str(refusal):
                raise
            return False
        return True

    each = (1 << 20) // ELEMENT_BYTES
    for first in range(0, mebibytes * each, each):
        wait_for("room for the row", partial(is_added, range(first, first + each)), seconds=60, every=0.2)
    nodes[0].task("flush")


def readers(nodes: list[Node], text: str) -> list[Callable[[], object]]:
    return [partial(nodes[n % len(nodes)].cql().query, text) for n in range(READERS)]


def polite(nodes: list[Node]) -> list[Callable[[], object]]:
    """One client with an address of its own, and so with its own share of each port."""
    return [partial(Server(node.host, node.pid, source="127.95.0.1").query, SMALL_ROW) for node in nodes]


def with_vectors(node: Node) -> str:
    """Returns a search."""
    server, draw = node.cql(), random.Random(1)
    server.query(f"CREATE TABLE kula_load.vectors (k int PRIMARY KEY, v vector<float, {DIMENSIONS}>)")
    server.query("CREATE INDEX ON kula_load.vectors (v) USING 'sai'")

    def vector(key: int) -> list[bytes]:
        return [number(key), struct.pack(f">{DIMENSIONS}f", *draw.randbytes(DIMENSIONS))]

    server.load("INSERT INTO kula_load.vectors (k, v) VALUES (?, ?)", vector, VECTORS, 50)
    search = f"SELECT k FROM kula_load.vectors ORDER BY v ANN OF {[1] * DIMENSIONS} LIMIT 100"
    server.wait_for(search)
    return search


def accounts(node: Node) -> dict[str, int]:
    lines = [it for it in node.get("/metrics").splitlines() if it.startswith("kula_memory_held_bytes")]
    return {it.split('"')[1]: int(it.split()[-1]) for it in lines}


def held_by_messages(node: Node) -> int:
    others = ("storage/memtables", "storage/cache", "process")
    return sum(held for name, held in accounts(node).items() if not name.startswith(others))


def fullest_moments(nodes: list[Node], seconds: float) -> list[str]:
    """Watches the nodes, and describes the accounts of each at the highest resident memory that was seen."""
    end, fullest = time.monotonic() + seconds, {node.name: (0.0, "") for node in nodes}
    while time.monotonic() < end:
        for node in nodes:
            resident, of_files = node.mebibytes(), node.mebibytes("RssFile")
            if resident > fullest[node.name][0]:
                with suppress(OSError):
                    held = ", ".join(f"{name} {it >> 20}" for name, it in accounts(node).items() if it >> 20)
                    fullest[node.name] = (resident, f"the binary {of_files:.0f}, {held}")
        time.sleep(0.2)
    return [f"{name} at {resident:.0f} MiB: {held}" for name, (resident, held) in fullest.items()]


def abandon(nodes: list[Node], commands: list[subprocess.Popen[bytes]]) -> None:
    """Ends the processes, so that no thread waits for its job."""
    for process in [*commands, *(node.process for node in nodes if node.process)]:
        process.kill()


def row(options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        nodes = cluster(stack, options, 3, "node.memory=1GiB")
        with_large_row(nodes, 100)
        servers = [node.cql() for node in nodes]
        for server in [] if options.short else servers:
            server.settle()
        print("peak of the writes:", [round(server.peak_mebibytes()) for server in servers], "MiB")
        for column, count in [("name", 1), ("name", READERS), (WHOLE, 1), (WHOLE, READERS)]:
            large = readers(nodes, f"SELECT {column} FROM kula_load.wide WHERE k = 1")[:count]
            cpu, sent = sum(server.cpu() for server in servers), loopback_bytes()
            with repeated({"small": polite(nodes)}, pause=0.1) as small, repeated({"large": large}) as counts:
                time.sleep(options.seconds or (5 if options.short else 20))
            cpu, sent = sum(server.cpu() for server in servers) - cpu, loopback_bytes() - sent
            peaks, served = [round(server.peak_mebibytes()) for server in servers], max(counts["large"], 1)
            print(f"{count} readers of {column}: {peaks} MiB; {cpu / served * 1e3:.2f} ms, {sent // served} B a read")
            show(counts + small)


def overload(options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        nodes = cluster(stack, options, 3, "node.memory=512MiB")
        store, first = stack.enter_context(tempfile.TemporaryDirectory()), nodes[0]
        os.environ["KULA_BACKUP_PASSPHRASE"] = "of a benchmark"
        for protocol, words in OVERLOADS[:2] + OVERLOADS[3:4]:
            first.load("create", protocol)
            first.load(
                f"load {words.split(' ', 1)[1].partition(' --connections')[0]} --connections 4 --span 5m", protocol
            )
        with_large_row(nodes, 32)
        search = with_vectors(first)
        first.command("backup", "create", "--to", f"file://{store}")
        first.command("table", "alter", LOADED, "--option", "cdc=true")
        served: Counter[str] = Counter()
        seconds, copies, over = options.seconds or (30 if options.short else 300), itertools.count(), threading.Event()
        turn = f"{min(20, seconds // 2)}s"

        commands: list[subprocess.Popen[bytes]] = []

        def kula(*words: str) -> bytes:
            if over.is_set():
                raise Refused("the overload has ended")
            run = [options.binary, *words, "--at", f"http://{first.host}:7080", "--yes"]
            commands.append(command := subprocess.Popen(run, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
            output, errors = command.communicate()
            if command.returncode:
                raise Refused(errors.decode().rpartition("error")[2])
            return output

        def load(protocol: str, words: str) -> None:
            addresses = ",".join(f"{node.host}:{PORTS[protocol]}" for node in nodes)
            result = json.loads(kula("bench", "load", protocol, *words.split(), "--nodes", addresses, "--span", turn))
            name = f"{protocol} {words.partition(' --connections')[0]}"
            served.update({f"{name}: served": result["operations"], f"{name}: refused": result["errors"]})

        def repair() -> None:
            first.task("repair")

        def restore_and_back_up() -> None:
            """A cluster runs one of the two at a time."""
            copy = f"copy_{next(copies)}"
            kula("backup", "restore", "--from", f"file://{store}", "--table", LOADED, "--as", copy)
            served["restores"] += 1
            first.cql().query(f"DROP TABLE kula_load.{copy}")
            if not over.is_set():
                kula("backup", "create", "--to", f"file://{store}")
                served["backups"] += 1

        def follow() -> None:
            with closing(http.client.HTTPConnection(first.host, PORTS["http"], timeout=60)) as connection:
                connection.request("GET", f"/changes/{LOADED.replace('.', '/')}")
                answer = connection.getresponse()
                if answer.status != 200:
                    over.wait(1)
                    raise Refused(answer.read().decode())
                while not over.is_set() and (part := answer.read1(1 << 20)):
                    served["events of feeds"] += part.count(b'{"op":"upsert"')

        works: dict[str, list[Callable[[], object]]] = {
            "feed": [follow] * FEEDS,
            "vector search": readers(nodes, search)[:SEARCHERS],
            "turns of load": [partial(load, *each) for each in OVERLOADS],
            "large row": readers(nodes, f"SELECT {WHOLE} FROM kula_load.wide WHERE k = 1"),
            "repair": [repair],
            "restore and backup": [restore_and_back_up],
        }
        status: list[Callable[[], object]] = [partial(node.get, "/v1/status") for node in nodes]
        servers = [node.cql() for node in nodes]
        print("peak of the preparation:", [round(server.peak_mebibytes()) for server in servers], "MiB", flush=True)
        with repeated(works) as counts, ExitStack() as ending:
            ending.callback(over.set)
            with repeated({"polite": polite(nodes), "status": status}, pause=0.1) as small:
                fullest = fullest_moments(nodes, seconds)
            show(small)
            tries = sum(count for name, count in small.items() if name.startswith("polite"))
            print(f"the polite client got {100 * small['polite'] / tries:.2f} % of its reads", *fullest, sep="\n")
            print("peak of the overload:", [round(server.peak_mebibytes()) for server in servers], "MiB", flush=True)
            if options.short:
                show(counts.copy() + served.copy())
                over.set()
                abandon(nodes, commands)
        if options.short:
            return
        print("peak while the jobs ended:", [round(server.peak_mebibytes()) for server in servers], "MiB")
        show(counts + served)
        if lacking := [it for it in ["restores", "events of feeds", "vector search"] if not (counts + served)[it]]:
            raise SystemExit(f"the overload had no {', no '.join(lacking)}")
        wait_for("idle accounts", lambda: all(held_by_messages(node) == 0 for node in nodes), seconds=120, every=1)
        print("the accounts are idle again")


def all_at_once(servers: list[Server], reads: int) -> Counter[str]:
    """Sends each connection its part of the reads as fast as it takes them, and counts the answers by their kind."""
    each, counts, selector = -(-reads // len(servers)), Counter[str](), selectors.DefaultSelector()
    texts = (f"SELECT name FROM kula_load.wide WHERE k = {key}" for key in range(each))
    bodies = (sized(text.encode()) + QUORUM + b"\0" for text in texts)
    frames = b"".join(struct.pack(">BBhBi", 4, 0, key, QUERY, len(body)) + body for key, body in enumerate(bodies))
    unsent, received = [memoryview(frames)] * len(servers), [b""] * len(servers)
    for at, server in enumerate(servers):
        server.socket.setblocking(False)
        selector.register(server.socket, selectors.EVENT_READ | selectors.EVENT_WRITE, at)
    while counts.total() < each * len(servers):
        ready = selector.select(60)
        if not ready:
            raise TimeoutError(f"no answer for a minute, after {counts}")
        for key, events in ready:
            at, socket = key.data, servers[key.data].socket
            if events & selectors.EVENT_WRITE:
                unsent[at] = unsent[at][socket.send(unsent[at]) :]
                if not unsent[at]:
                    selector.modify(socket, selectors.EVENT_READ, at)
            if events & selectors.EVENT_READ:
                more = socket.recv(1 << 20)
                if not more:
                    raise ConnectionError(f"a connection was closed, after {counts}")
                received[at] = count_answers(received[at] + more, counts)
    return counts


def count_answers(received: bytes, counts: Counter[str]) -> bytes:
    """Returns the bytes after the last whole frame."""
    at = 0
    while len(received) >= (end := at + 9 + int.from_bytes(received[at + 5 : at + 9], "big")):
        code = int.from_bytes(received[at + 9 : at + 13], "big") if received[at + 4] == ERROR else None
        counts["result" if code is None else "overloaded" if code == OVERLOADED else f"error {code:#x}"] += 1
        at = end
    return received[at:]


def bursts(options: argparse.Namespace) -> None:
    for reads, connections, addresses in BURSTS[: 2 if options.short else None]:
        with ExitStack() as stack:
            nodes = cluster(stack, options, 3, "node.memory=256MiB", "listen.connections_per_client=256")
            with_large_row(nodes, 0)
            sources = (f"127.96.{n % addresses // 250}.{n % addresses % 250 + 1}" for n in range(connections))
            servers = [Server(nodes[0].host, nodes[0].pid, source) for source in sources]
            status: list[Callable[[], object]] = [partial(nodes[0].get, "/v1/status")]
            began = time.monotonic()
            with repeated({"light reads": polite(nodes[:1]), "status": status}, 0.1) as others:
                counts = all_at_once(servers, reads // 10 if options.short else reads)
            peak, seconds = nodes[0].mebibytes("VmHWM"), time.monotonic() - began
            print(f"{counts.total():,} reads from {addresses:,} addresses: {seconds:.0f} s, at most {peak:.0f} MiB")
            show(counts + others)
            for server in servers:
                server.input.close()
                server.socket.close()


def logins(options: argparse.Namespace) -> None:
    prefix = options.address.rpartition(".")[0]
    host, password = f"{prefix}.1", "of a benchmark"
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:

        def kula(words: str) -> str:
            at = (
                [] if words.startswith("cluster") else ["--at", f"https://{host}:7080", "--certs", "kula-cluster/certs"]
            )
            run = [options.binary, *at, *words.split()]
            return subprocess.run(run, cwd=directory, input=password, check=True, capture_output=True, text=True).stdout

        stack.callback(kula, "cluster down")
        kula(f"cluster up 1 --secure --base {prefix}.0")
        kula("role create app --password")
        tls = ssl.create_default_context(cafile=f"{directory}/kula-cluster/certs/ca.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

        def log_in(source: str, end: float) -> Server | None:
            while time.monotonic() < end:
                try:
                    server = Server(host, 0, source, tls)
                    server.ask(AUTH_RESPONSE, sized(f"\0app\0{password}".encode()))
                    return server
                except (Refused, OSError):
                    time.sleep(1)
            return None

        def seconds_of(clients: int, at_once: int, network: int) -> tuple[int, float]:
            began, sources = time.monotonic(), [f"127.{network}.{n // 200}.{n % 200 + 1}" for n in range(clients)]
            with ThreadPoolExecutor(at_once) as pool:
                done = list(pool.map(partial(log_in, end=began + (options.seconds or 120)), sources))
            return sum(server is not None for server in done), time.monotonic() - began

        def flood(server: Server) -> None:
            select = sized(b"SELECT * FROM system.local") + QUORUM + b"\0"
            for _ in server.answers(0x07, [select] * 1_000):
                pass

        idle = seconds_of(20, 1, 96)[1] / 20
        kula("cluster kill n1")
        kula("cluster start n1")
        busy = [log_in("127.95.0.1", time.monotonic() + 60) for _ in range(4)]
        with repeated({"thousands of requests": [partial(flood, server) for server in busy if server]}) as counts:
            alone = seconds_of(20, 1, 96)[1] / 20
            count, took = seconds_of(CROWD, CROWD, 97)
        print(f"one login alone: {idle * 1e3:.0f} ms at an idle node, {alone * 1e3:.0f} ms beside the load")
        print(f"{count} of {CROWD} in after {took:.1f} s, {took / CROWD / alone:.2f} times as long as one by one")
        show(counts)


def main() -> None:
    parts = {part.__name__: part for part in [overload, bursts, row, logins]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.realpath)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.94.0.1", help="on loopback; nodes take the first ones of its /24")
    parser.add_argument("--seconds", type=int, help="length of the load, or of the wait for the logins")
    parser.add_argument("--short", action="store_true", help="any part but logins in about a minute")
    run_part(parser, parts)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures the search for the ten nearest vectors on one node: recall, CPU and memory (bench/README.md)."""

from __future__ import annotations

import argparse
import operator
import random
import shlex
import statistics
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

from indexes import EXECUTE, KEYSPACE, Refused, Server, listed, number, warm, with_keyspace
from nodes import Node
from scale import cluster, run_part

DIMENSIONS = 384
VECTOR_BYTES = 4 * DIMENSIONS
QUERIES = 200
TURNS = 5
# Cassandra's vector search takes no higher consistency level.
ONE = b"\0\1"
ANY_SEARCH = "SELECT k FROM vectors ORDER BY v ANN OF {} LIMIT 1"
CACHE = 'kula_memory_held_bytes{account="storage/cache"'
FILTERS = {
    "no filter": "",
    "0.1 %": "WHERE mixed = 1",
    "3 %": "WHERE mixed = 2",
    "33 %": "WHERE mixed = 3",
    "0.1 %, far": "WHERE far = 1",
    "3 %, far": "WHERE far = 2",
    "33 %, far": "WHERE topic = 2",
    "33 %, far, a range": "WHERE price >= 20000",
    "11 %, far, two filters": "WHERE topic = 2 AND mixed = 3",
}
FILTERED_QUERIES = 40


@dataclass
class Data:
    """The file's first vectors are the queries, and are not stored."""

    queries: list[bytes]
    real: list[bytes]

    @staticmethod
    def read(path: Path) -> Data:
        floats = path.read_bytes()
        vectors = [floats[at : at + VECTOR_BYTES] for at in range(0, len(floats), VECTOR_BYTES)]
        if len(floats) % VECTOR_BYTES or len(vectors) < 2 * QUERIES:
            raise SystemExit(f"{path} is not a file of embeddings.py")
        return Data(vectors[:QUERIES], vectors[QUERIES:])

    def stored(self, count: int) -> Iterator[bytes]:
        """The real vectors, and then made-up ones of three real thirds each, which lie among them."""
        yield from self.real[:count]
        dice, cuts = random.Random(1), [len(self.real[0]) // 4 * at // 3 * 4 for at in range(4)]
        for _ in range(count - len(self.real)):
            yield b"".join(dice.choice(self.real)[start:end] for start, end in pairwise(cuts))


def create_index(server: Server, mode: str = "") -> None:
    options = f" WITH OPTIONS = {{'search_mode': '{mode}'}}" if mode else ""
    server.query(f"CREATE INDEX by_vector ON vectors (v) USING 'sai'{options}")


def load(name: str, server: Server, data: Data, rows: int, mode: str = "") -> None:
    with_keyspace(server).query(f"CREATE TABLE vectors (k int PRIMARY KEY, v vector<float, {DIMENSIONS}>)")
    create_index(server, mode)
    statement = server.prepare("INSERT INTO vectors (k, v) VALUES (?, ?)")
    began, cpu = time.monotonic(), server.cpu()
    values = (listed([number(key), vector]) for key, vector in enumerate(data.stored(rows)))
    for _ in server.answers(EXECUTE, (statement + ONE + b"\1" + row for row in values)):
        pass
    seconds = time.monotonic() - began
    server.settle()
    print(f"{name} loads {rows} vectors in {seconds:.1f} s, with {server.cpu() - cpu:.1f} s of CPU", flush=True)


def search(server: Server, data: Data, where: str = "") -> tuple[list[set[bytes]], float, float]:
    """The keys that each query finds, and the milliseconds of CPU and of the clock for one."""
    statement = server.prepare(f"SELECT k FROM vectors {where} ORDER BY v ANN OF ? LIMIT 10")
    began, cpu = time.monotonic(), server.cpu()
    answers = [server.ask(EXECUTE, statement + ONE + b"\1" + listed([query])) for query in data.queries]
    # An answer ends with ten values, each a length and an int.
    found = [{answer[-80:][at : at + 8] for at in range(0, 80, 8)} for answer in answers]
    return found, (server.cpu() - cpu) / len(found) * 1e3, (time.monotonic() - began) / len(found) * 1e3


def search_cpu(server: Server, data: Data) -> float:
    return search(server, data)[1]


def exact(node: Node, server: Server, data: Data) -> list[set[bytes]]:
    server.query("DROP INDEX by_vector")
    create_index(server, "exact")
    server.wait_for(ANY_SEARCH.format([1] * (len(data.queries[0]) // 4)))
    node.task("flush")
    server.settle()
    found, cpu, clock = search(server, data)
    print(f"Kula, exact: {cpu:.1f} ms of CPU, {clock:.1f} ms")
    return found


def nearest(options: argparse.Namespace) -> None:
    """Warms each server until it stops getting faster, and then takes turns."""
    data = Data.read(options.embeddings)
    rows = options.rows or len(data.real)
    with ExitStack() as stack:
        [node] = cluster(stack, options, 1)
        servers = {"Kula": node.cql()}
        load("Kula", servers["Kula"], data, rows, "approximate")
        print(f"Kula, before a flush: {search_cpu(servers['Kula'], data):.1f} ms of CPU")
        node.task("flush")
        servers["Kula"].settle()
        # A restart empties the cache.
        node.stop()
        node.start()
        servers["Kula"] = node.cql()
        servers["Kula"].query(f"USE {KEYSPACE}")
        cached = node.metric(CACHE)
        servers["Kula"].wait_for(ANY_SEARCH.format([1] * DIMENSIONS))
        print(f"Kula's first search adds {(node.metric(CACHE) - cached) / rows:.1f} B a vector to its cache")
        servers["Kula"].settle()
        if options.cassandra:
            servers["Cassandra"] = Server(options.cassandra[0], int(options.cassandra[1]))
            stack.callback(servers["Cassandra"].query, f"DROP KEYSPACE IF EXISTS {KEYSPACE}")
            load("Cassandra", servers["Cassandra"], data, rows)
            subprocess.run([*shlex.split(options.cassandra[2]), "flush"], check=True)
            servers["Cassandra"].settle()
        for server in servers.values():
            warm(partial(search_cpu, server, data))
        turns = [{name: search(server, data) for name, server in servers.items()} for _ in range(TURNS)]
        truth = exact(node, servers["Kula"], data)
        for name in servers:
            found, cpu, clock = zip(*(turn[name] for turn in turns))
            recall = sum(len(own & true) for own, true in zip(found[-1], truth)) / (10 * QUERIES)
            print(f"{name}: recall {recall:.3f}, {statistics.median(cpu):.2f} ms of CPU", end=" ")
            print(f"({min(cpu):.2f} to {max(cpu):.2f}), {statistics.median(clock):.2f} ms")


def topics(path: Path | None, dimensions: int) -> list[Data]:
    """Thirds of the vectors along one direction. Without a file they lie at random around three centres."""
    dice, floats = random.Random(1), struct.Struct(f">{dimensions}f")
    centres = [[dice.gauss(0, 0.5) for _ in range(dimensions)] for _ in range(3)]
    made_up = (floats.pack(*(dice.gauss(middle, 1) for middle in centres[at % 3])) for at in range(6000))
    vectors = Data.read(path).real if path else list(made_up)
    ends = [floats.unpack(vectors[0]), floats.unpack(vectors[-1])] if path else centres[:2]
    direction = list(map(operator.sub, *ends))
    vectors.sort(key=lambda vector: sum(map(operator.mul, floats.unpack(vector), direction)))
    size = len(vectors) // 3
    thirds = [dice.sample(vectors[at * size :][:size], size) for at in range(3)]
    return [Data(third[:FILTERED_QUERIES], third[FILTERED_QUERIES:]) for third in thirds]


def load_topics(server: Server, thirds: list[Data], rows: int, flush: Callable[[], object], *, apart: bool) -> None:
    """With `apart`, the vectors and the other columns get SSTables of their own."""
    dice, columns = random.Random(2), ["topic", "mixed", "far", "price"]
    for column in columns:
        server.query(f"CREATE INDEX ON vectors ({column}) USING 'sai'")

    def write(names: list[str]) -> None:
        stored = [third.stored(rows) for third in thirds]

        def row(key: int) -> list[bytes]:
            topic, [mixed] = key % 3, dice.choices(range(4), [639, 1, 30, 330])
            [far] = dice.choices(range(3), [907, 3, 90]) if topic == 2 else [0]
            numbers = map(number, [topic, mixed, far, topic * 10_000 + dice.randrange(10_000)])
            values = dict(zip(columns, numbers), v=next(stored[topic]))
            return [number(key), *(values[name] for name in names)]

        statement = server.prepare(f"INSERT INTO vectors (k, {', '.join(names)}) VALUES (?{', ?' * len(names)})")
        for _ in server.answers(EXECUTE, (statement + ONE + b"\1" + listed(row(key)) for key in range(rows))):
            pass
        flush()

    for names in [["v"], columns] if apart else [["v", *columns]]:
        write(names)
    server.settle()


def peer_answers(peer: Server, data: Data, kept: str) -> bool:
    """Whether Cassandra answers under a filter. Its search can time out if many rows pass and none is near."""
    try:
        search(peer, data, FILTERS[kept])
    except Refused as error:
        print(f"Cassandra, {kept}: left out, because a query failed: {str(error).partition(chr(0))[0]}", flush=True)
        peer.settle()
        return False
    return True


def filtered(options: argparse.Namespace) -> None:
    """Queries from the first topic under each filter in turn. The far rows are those of the last topic."""
    dimensions = DIMENSIONS if options.embeddings else 128
    thirds, rows = topics(options.embeddings, dimensions), options.rows or 200_000
    columns = f"k int PRIMARY KEY, topic int, mixed int, far int, price int, v vector<float, {dimensions}>"
    with ExitStack() as stack:
        [node] = cluster(stack, options, 1)
        servers, data = {"Kula": node.cql()}, thirds[0]
        flushes: list[Callable[[], object]] = [partial(node.task, "flush")]
        if options.cassandra:
            servers["Cassandra"] = Server(options.cassandra[0], int(options.cassandra[1]))
            stack.callback(servers["Cassandra"].query, f"DROP KEYSPACE IF EXISTS {KEYSPACE}")
            flushes.append(partial(subprocess.run, [*shlex.split(options.cassandra[2]), "flush"], check=True))
        for (name, server), flush in zip(servers.items(), flushes):
            with_keyspace(server).query(f"CREATE TABLE vectors ({columns})")
            create_index(server, "approximate" if name == "Kula" else "")
            load_topics(server, thirds, rows, flush, apart=options.apart)
            warm(partial(search_cpu, server, data))
        sides = [(name, kept) for name in servers for kept in FILTERS]
        sides = [(name, kept) for name, kept in sides if name == "Kula" or peer_answers(servers[name], data, kept)]
        turns = [{it: search(servers[it[0]], data, FILTERS[it[1]]) for it in sides} for _ in range(TURNS)]
        exact(node, servers["Kula"], data)
        truths = {kept: search(servers["Kula"], data, where)[0] for kept, where in FILTERS.items()}
        cpu = {side: statistics.median(turn[side][1] for turn in turns) for side in sides}
        for name, kept in sides:
            hits = sum(len(own & true) for own, true in zip(turns[-1][name, kept][0], truths[kept]))
            print(f"{name}, {kept}: recall {hits / 10 / FILTERED_QUERIES:.3f}, {cpu[name, kept]:.2f} ms", end=" ")
            print(f"of CPU, at best {min(turn[name, kept][1] for turn in turns):.2f};", end=" ")
            print(f"{cpu[name, kept] / cpu[name, 'no filter']:.2f} x that without a filter")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("embeddings", type=Path, nargs="?", help="a file of embeddings.py")
    parser.add_argument("--address", default="127.99.0.1", help="on loopback; the node takes the first of its /24")
    parser.add_argument("--rows", type=int, help="by default the real vectors; made-up ones fill the rest")
    help = f"the loopback address, process and nodetool of a Cassandra, whose keyspace {KEYSPACE} is replaced"
    parser.add_argument("--cassandra", nargs=3, metavar=("ADDRESS", "PID", "NODETOOL"), help=help)
    parser.add_argument("--part", choices=["nearest", "filtered"], default="nearest")
    parser.add_argument("--apart", action="store_true", help="write the filters' columns after a flush of the vectors")
    options = parser.parse_args()
    if options.part == "nearest" and not options.embeddings:
        parser.error("the part nearest needs a file of embeddings")
    if options.part == "filtered" and options.rows is not None and options.rows < 20_000:
        parser.error("the narrowest filter needs --rows 20000 or more")
    if options.cassandra and not options.cassandra[0].startswith("127."):
        parser.error("only loopback addresses take load")
    if options.rows is not None and options.rows < 10:
        parser.error("--rows is at least 10")
    run_part(parser, {"nearest": nearest, "filtered": filtered})


if __name__ == "__main__":
    main()

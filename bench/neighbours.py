#!/usr/bin/env python3
"""Measures a light client beside a heavy one, the weights of roles, and reads beside a stall (bench/README.md)."""

from __future__ import annotations

import argparse
import http.client
import ipaddress
import json
import math
import os
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from itertools import cycle, islice
from pathlib import Path

from cliff_cases import KEYSPACE
from cliff_client import SecuredNode, cpu_micros
from indexes import BATCH, EXECUTE, QUORUM, Refused, listed, number
from neighbour_clients import (
    LIGHT_PERIOD,
    LIGHT_ROWS,
    Client,
    HttpLink,
    Link,
    Tally,
    execution,
    flood,
    frame_tail,
    in_process,
    trickle,
)
from nodes import Node, wait_for
from scale import cluster

HEAVY_SOURCE, LIGHT_SOURCE = "127.0.0.8", "127.0.0.9"
WARM_UP, STALL_WARM_UP, STALL_RECOVERY = 2, 5, 10
BATCH_ROWS, TURN_SECONDS = 50, 0.25
ENDINGS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
INSERT = "INSERT INTO {t} (k, v) VALUES (?, ?)"
LIGHT = {
    "read": f"SELECT * FROM {KEYSPACE}.light WHERE k = ?",
    "write": INSERT.format(t=f"{KEYSPACE}.light"),
    "scan": f"SELECT * FROM {KEYSPACE}.light",
}


@dataclass(frozen=True)
class Neighbour:
    """A heavy load on the table of its name. The markers of its statement take a key, and then a value."""

    name: str
    statement: str
    # Requests that are open at each of three nodes, and the connections that share them.
    open: int
    connections: int = 1
    keys: int = 1
    value_bytes: int = 0
    rows: int = 0

    @property
    def table(self) -> str:
        return f"{KEYSPACE}.{self.name}"

    def create(self, client: Client, host: str) -> None:
        if self.name == "http":
            with closing(http.client.HTTPConnection(host, 7080)) as web:
                web.sock, table = client.http(host), json.dumps({"name": self.name, "kind": "lww"})
                web.request("POST", f"/v1/keyspaces/{KEYSPACE}/tables", table, {"Content-Type": "application/json"})
                if (answer := web.getresponse()).status >= 400:
                    raise Refused(answer.read().decode())
            return
        server, is_wide = client.cql(host), self.name == "wide"
        columns = "p int, k int, v blob, PRIMARY KEY (p, k)" if is_wide else "k int PRIMARY KEY, v blob"
        server.query(f"CREATE TABLE {self.table} ({columns})")
        insert = ("INSERT INTO {t} (p, k, v) VALUES (0, ?, ?)" if is_wide else INSERT).format(t=self.table)
        server.load(insert, lambda key: [number(key), os.urandom(16)], self.rows, min(self.rows, 100) or 1)

    def requests(self, client: Client, host: str) -> list[bytes]:
        rows = [[number(key), os.urandom(self.value_bytes)] for key in range(self.keys)]
        if self.name == "http":
            head = f" HTTP/1.1\r\nHost: {host}:7080\r\nContent-Length: {self.value_bytes}\r\n\r\n"
            return [f"PUT /kv/{KEYSPACE}/http/{key.hex()}{head}".encode() + value for key, value in rows]
        statement = client.cql(host).prepare(self.statement.format(t=self.table))
        if self.name == "batches":
            parts = [b"\1" + statement + listed(row) for row in rows]
            batches = (b"".join(parts[at : at + BATCH_ROWS]) for at in range(0, len(parts), BATCH_ROWS))
            return [frame_tail(BATCH, struct.pack(">BH", 1, BATCH_ROWS) + it + QUORUM + b"\0") for it in batches]
        return [frame_tail(EXECUTE, execution(statement, row[: self.statement.count("?")])) for row in rows]

    def links(self, client: Client, hosts: Sequence[str]) -> list[Link]:
        """One host alone gets the connections of all three."""
        kind, links = HttpLink if self.name == "http" else Link, []
        requests = {host: self.requests(client, host) for host in hosts}
        for at, host in enumerate(islice(cycle(hosts), 3 * self.connections)):
            # The links begin at different keys, because the same order would make each key hot in turn.
            first = at * len(requests[host]) // (3 * self.connections)
            own = cycle(requests[host][first:] + requests[host][:first])
            links.append(kind(client, host, self.open // self.connections, own))
        return links

    def rate(self, tallies: list[Tally], warm_up: int) -> float:
        """Slow requests end in waves, so their rate is that of the whole phase with its drain."""
        measured = [tally.done for tally in tallies[warm_up:-1]]
        if sum(measured) >= 10 * 3 * self.open:
            return statistics.mean(measured)
        return sum(tally.done for tally in tallies) / max(len(tallies) - 1, *(tally.last for tally in tallies))


NEIGHBOURS = {
    it.name: it
    for it in [
        Neighbour("scans", "SELECT count(*) FROM {t}", 43, rows=60_000),
        Neighbour("writes", INSERT, 1_024, connections=4, keys=20_000, value_bytes=100),
        Neighbour("reads", "SELECT * FROM {t} WHERE k = ?", 1_024, connections=4, keys=10_000, rows=10_000),
        Neighbour("blobs", INSERT, 64, keys=48, value_bytes=256 * 1024),
        Neighbour("batches", INSERT, 43, keys=20_000, value_bytes=16),
        Neighbour("wide", "SELECT * FROM {t} WHERE p = 0", 43, rows=2_000),
        Neighbour("conditions", "UPDATE {t} SET v = 0x00 WHERE k = 0 IF v != null", 43, rows=1),
        Neighbour("http", "", 40, connections=40, keys=240, value_bytes=64 * 1024),
    ]
}
# A count of 60,000 rows ends too rarely to show a share.
WEIGHED = {**{it: NEIGHBOURS[it] for it in ["writes", "reads"]}, "scans": replace(NEIGHBOURS["scans"], rows=2_000)}


@dataclass
class Cluster:
    nodes: Sequence[Node]
    heavy: Client
    light: Client

    @property
    def hosts(self) -> list[str]:
        return [node.host for node in self.nodes]

    def create(self, neighbours: Sequence[Neighbour]) -> None:
        for neighbour in neighbours:
            neighbour.create(self.heavy, self.hosts[0])

    def create_light(self) -> None:
        server = self.light.cql(self.hosts[0])
        server.query(f"CREATE TABLE {KEYSPACE}.light (k int PRIMARY KEY, v int)")
        server.load(LIGHT["write"], lambda key: [number(key)] * 2, LIGHT_ROWS, 1)

    def rest(self) -> None:
        """Waits up to 2 s for the work that a load has left behind, which the next one would pay for."""
        for _ in range(10):
            used = cpu_micros(node.pid for node in self.nodes)
            time.sleep(0.2)
            if (cpu_micros(node.pid for node in self.nodes) - used).total() < 30_000:
                break
        for node in self.nodes:
            if node.process and node.process.poll() is not None:
                raise SystemExit(f"{node.name} has ended")


def is_serving(node: Node) -> bool:
    try:
        return bool(node.get("/healthz/serving"))
    except OSError:
        return False


def start(stack: ExitStack, options: argparse.Namespace, binary: str, address: str) -> Cluster:
    """With --roles, the clients have the roles `heavy` and `light`."""
    settings, light_source = ["node.threads=1", *options.set], HEAVY_SOURCE if options.same_address else LIGHT_SOURCE
    if not options.roles:
        plain = cluster(stack, argparse.Namespace(binary=binary, address=address), 3, *settings)
        return Cluster(plain, Client(HEAVY_SOURCE), Client(light_source))
    prefix, certs = address.rpartition(".")[0], Path(stack.enter_context(tempfile.TemporaryDirectory())) / "certs"
    settings += [f"join.seeds={prefix}.1:7000", "join.expect=3", "auth.roles=true"]
    nodes = [SecuredNode(binary, f"n{n}", f"{prefix}.{n}", *settings) for n in (1, 2, 3)]
    for node in nodes:
        stack.enter_context(node)
    issues = [f"issue node {node.name} --host {node.host}" for node in nodes]
    for words in ["init", *issues, "issue client heavy", "issue client light"]:
        subprocess.run([binary, "cert", *words.split(), "--certs", str(certs)], check=True, capture_output=True)
    for node in nodes:
        # SecuredNode.start would give each node a CA of its own.
        (node.data / "certs").symlink_to(certs)
        node.spawn(f"--set=tls.certs={certs}/nodes/{node.name}")
    wait_for("a ring", lambda: all(node.is_ready() for node in nodes), seconds=60)
    # A node that is ready refuses roles until it has heard its peers.
    wait_for("the roles", lambda: all(is_serving(node) for node in nodes), seconds=60)
    operator = Client(HEAVY_SOURCE, nodes[0].tls(certs)).cql(nodes[0].host)
    operator.query(f"CREATE KEYSPACE {KEYSPACE} WITH replication = {{'class':'SimpleStrategy','replication_factor':3}}")
    for role, weight in zip(["heavy", "light"], [1, 4], strict=True):
        weighed = f" AND OPTIONS = {{'weight': {weight}}}" if options.part == "weights" else ""
        operator.query(f"CREATE ROLE {role} WITH LOGIN = true{weighed}")
        operator.query(f"GRANT ALL ON ALL KEYSPACES TO {role}")
    heavy, light = (nodes[0].tls(certs / "clients" / role) for role in ["heavy", "light"])
    return Cluster(nodes, Client(HEAVY_SOURCE, heavy), Client(light_source, light))


def together(*clients: Iterator[Tally]) -> Iterator[tuple[Tally, ...]]:
    with ExitStack() as stack:
        yield from zip(*[in_process(stack, client) for client in clients], strict=True)


def phase(ring: Cluster, *clients: Iterator[Tally]) -> list[list[Tally]]:
    """The tallies of each client."""
    tallies = [list(own) for own in zip(*together(*clients), strict=True)]
    ring.rest()
    return tallies


def pair(ring: Cluster, heavy: Neighbour, apart: bool, seconds: int, rate: float | None) -> list[Iterator[Tally]]:
    heavy_hosts, light_hosts = (ring.hosts[:1], ring.hosts[1:2]) if apart else (ring.hosts, ring.hosts)
    links = heavy.links(ring.heavy, heavy_hosts)
    return [flood(links, seconds, rate), trickle(ring.light, light_hosts, LIGHT, seconds)]


def millis(tallies: Sequence[Tally], kind: str) -> list[float]:
    return sorted(took * 1e3 for tally in tallies for own, took in tally.waits if own == kind)


def p99(tallies: Sequence[Tally], kind: str) -> float:
    waits = millis(tallies, kind)
    return waits[math.ceil(0.99 * len(waits)) - 1] if waits else math.nan


def errors(who: str, tallies: Sequence[Tally]) -> int:
    """The last reason goes to standard error, so that the table stays whole."""
    if reasons := [tally.reason for tally in tallies if tally.errors]:
        print(f"{who}: {reasons[-1][:200]!r}", file=sys.stderr)
    return sum(tally.errors for tally in tallies)


def print_row(*cells: object) -> None:
    print("|", " | ".join(f"{it:,.1f}" if isinstance(it, float) else str(it) for it in cells), "|", flush=True)


def print_head(*titles: str) -> None:
    print_row(*titles)
    print("|---" * len(titles) + "|", flush=True)


def latency(stack: ExitStack, options: argparse.Namespace) -> bool:
    ring, seconds, passed = start(stack, options, options.binaries[0], options.address), WARM_UP + options.seconds, True
    ring.create(options.neighbours)
    ring.create_light()
    kinds = (title for kind in LIGHT for title in [f"{kind} p99, ms", "ratio"])
    print("Pairs of figures are at 90 % of the peak rate → in overload.\n")
    print_head("neighbour", "heavy, a second", "heavy errors", *kinds, "light refusals")
    for it in options.neighbours:
        # The light client runs here too: it shares the cores, so 90 % of the peak without it could be an overload.
        first, _ = phase(ring, *pair(ring, it, options.apart, WARM_UP + 1, None))
        overload = phase(ring, *pair(ring, it, options.apart, seconds, None))
        # The first phase alone would understate the peak, because the nodes are still cold.
        peak = max(it.rate(own, WARM_UP) for own in [first, overload[0]])
        heavy, light = zip(phase(ring, *pair(ring, it, options.apart, seconds, 0.9 * peak)), overload, strict=True)
        cells = [" → ".join(f"{it.rate(own, WARM_UP):,.0f}" for own in heavy)]
        cells += [" → ".join(f"{errors(it.name, own):,}" for own in heavy)]
        for kind in LIGHT:
            below, above = (p99(own[WARM_UP:], kind) for own in light)
            cells += [f"{below:,.1f} → {above:,.1f}", f"{above / below:.2f}"]
            passed &= above / below <= 3
        refusals = [errors(f"light beside {it.name}", own) for own in light]
        print_row(it.name, *cells, " → ".join(map(str, refusals)))
        # A neighbour that is never served would make any ratio look good.
        passed &= not any(refusals) and all(it.rate(own, WARM_UP) > 0 for own in heavy)
    return passed


@contextmanager
def in_turns(rings: Sequence[Cluster]) -> Iterator[None]:
    """Lets one cluster run at a time. The turns are short, because a shared machine changes its speed quickly."""
    has_ended = threading.Event()

    def send(ring: Cluster, sign: signal.Signals) -> None:
        for node in ring.nodes:
            os.kill(node.pid, sign)

    def alternate() -> None:
        for paused, running in cycle([rings, rings[::-1]]):
            send(paused, signal.SIGSTOP)
            send(running, signal.SIGCONT)
            if has_ended.wait(TURN_SECONDS):
                return send(paused, signal.SIGCONT)

    thread = threading.Thread(target=alternate)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def rates_in_turns(options: argparse.Namespace, binaries: Sequence[str], it: Neighbour) -> list[tuple[float, int]]:
    """The rate and the errors of each binary. The clusters are new, so that no earlier table counts as a rival."""
    prefix = options.address.rsplit(".", 2)[0]
    with ExitStack() as stack:
        rings = [start(stack, options, binary, f"{prefix}.{at}.1") for at, binary in enumerate(binaries)]
        for ring in rings:
            ring.create([it])
            ring.rest()
        floods = [flood(it.links(ring.heavy, ring.hosts), WARM_UP + options.seconds) for ring in rings]
        reports = [in_process(stack, own) for own in floods]
        stack.enter_context(in_turns(rings))
        tallies = [list(own) for own in zip(*zip(*reports, strict=True), strict=True)]
    # Each cluster has run for half of the time.
    return [(2 * it.rate(own, WARM_UP), errors(it.name, own)) for own in tallies]


def alone(_: ExitStack, options: argparse.Namespace) -> bool:
    passed = True
    print_head("neighbour", *(f"{it}, a second" for it in options.binaries), "errors", "ratio in each order", "ratio")
    for it in options.neighbours:
        # Two clusters of one binary can differ by a tenth, so each binary gets each place.
        runs = [rates_in_turns(options, options.binaries[::step], it)[::step] for step in (1, -1)]
        new, old = (math.sqrt(math.prod(run[at][0] for run in runs)) for at in (0, 1))
        failed = " and ".join(f"{sum(run[at][1] for run in runs):,}" for at in (0, 1))
        ratios = " and ".join(f"{own[0] / other[0] if other[0] else math.nan:.2f}" for own, other in runs)
        print_row(it.name, new, old, failed, ratios, f"{new / old if old else math.nan:.2f}")
        passed &= new >= 0.95 * old > 0
    return passed


def weights(stack: ExitStack, options: argparse.Namespace) -> bool:
    ring, passed = start(stack, options, options.binaries[0], options.address), True
    ring.create(options.neighbours)
    print_head("neighbour", "weight 1, a second", "weight 4, a second", "errors", "ratio")
    for it in options.neighbours:
        loads = (flood(it.links(role, ring.hosts), WARM_UP + options.seconds) for role in [ring.heavy, ring.light])
        roles = phase(ring, *loads)
        # The drain does not count, because one role has the nodes to itself at its end.
        one, four = (statistics.fmean(tally.done for tally in own[WARM_UP:-1]) for own in roles)
        failed = " and ".join(f"{errors(it.name, own):,}" for own in roles)
        print_row(it.name, one, four, failed, f"{four / one if one else math.inf:.2f}")
        passed &= 0 < 3 * one <= four <= 5 * one
    return passed


def stalls(stack: ExitStack, options: argparse.Namespace) -> bool:
    ring, passed = start(stack, options, options.binaries[0], options.address), True
    statements = {"index": f"{LIGHT['scan']} WHERE v = ?", "scan": LIGHT["scan"]}
    ring.create_light()
    server = ring.light.cql(ring.hosts[0])
    server.query(f"CREATE INDEX ON {KEYSPACE}.light (v)")
    server.wait_for(f"{LIGHT['scan']} WHERE v = 0")

    def medians(stalled: Node | None, warm_up: int) -> tuple[list[float], int]:
        seconds, tallies = warm_up + options.seconds, list[Tally]()
        with ExitStack() as clients:
            reports = in_process(clients, trickle(ring.light, ring.hosts[:1], statements, seconds))
            while stalled and len(tallies) < seconds:
                for sign, span in [(signal.SIGSTOP, 0.9), (signal.SIGCONT, 0.1)]:
                    os.kill(stalled.pid, sign)
                    time.sleep(span)
                tallies.append(next(reports))
            tallies = [*tallies, *reports][warm_up:]
        # A slow request also counts for those that it has held up. Otherwise the calm tenth would have most samples.
        waits = (millis(tallies, kind) for kind in statements)
        spread = ([it for it in own for _ in range(math.ceil(it / 1e3 / LIGHT_PERIOD))] for own in waits)
        return [statistics.median(own) for own in spread], errors("light", tallies)

    print_head("stalled", *(title for kind in statements for title in [f"{kind} median, ms", "ratio"]), "refusals")
    calm = None
    for node in [None, *ring.nodes[1:]]:
        if node is ring.nodes[2]:
            # The first node must trust the second again, or it would have no replica to turn to.
            time.sleep(STALL_RECOVERY)
        own, refusals = medians(node, STALL_WARM_UP if node else WARM_UP)
        calm = calm or own
        ratios = [now / before for now, before in zip(own, calm, strict=True)]
        cells = (f"{it:.2f}" for both in zip(own, ratios, strict=True) for it in both)
        print_row(node.name if node else "none", *cells, refusals)
        passed &= max(ratios) <= 2 and not refusals
    return passed


def run(stack: ExitStack, options: argparse.Namespace) -> bool:
    ring, [neighbour] = start(stack, options, options.binaries[0], options.address), options.neighbours
    ring.create([neighbour])
    ring.create_light()
    certs = f" KULA_CERTS={ring.nodes[0].data}/certs" if options.roles else ""
    print(f"export KULA_AT={'https' if options.roles else 'http'}://{ring.hosts[0]}:7080{certs}\n")
    print_head("second", *(f"{kind} p99, ms" for kind in LIGHT), "light refusals", "heavy, a second", "heavy errors")
    with ExitStack() as clients:
        reports = [in_process(clients, it) for it in pair(ring, neighbour, options.apart, options.seconds, None)]
        for second, heavy, light in zip(range(1, options.seconds + 1), *reports):
            print_row(second, *(p99([light], kind) for kind in LIGHT), light.errors, heavy.done, heavy.errors)
    return True


# Each part, and its default of --seconds.
PARTS: dict[str, tuple[Callable[[ExitStack, argparse.Namespace], bool], int]] = {
    "latency": (latency, 6),
    "alone": (alone, 12),
    "weights": (weights, 6),
    "stalls": (stalls, 6),
    "run": (run, 600),
}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("part", choices=PARTS)
    add("binaries", nargs="+", help="one; alone takes the new one and the old one")
    add("--address", type=ipaddress.IPv4Address, default="127.83.0.1", help="on loopback; the nodes use its /16")
    add("--only", nargs="+", choices=NEIGHBOURS, metavar="NAME", help=", ".join(NEIGHBOURS))
    add("--seconds", type=int, help="of a phase after its warm-up: 6, but 12 for alone and 600 for run")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of all nodes")
    add("--apart", action="store_true", help="the heavy client asks only node 1, and the light one only node 2")
    add("--same-address", action="store_true", help="both clients have one address")
    add("--roles", action="store_true", help="with TLS, and the roles heavy and light")
    options = parser.parse_args()
    known = WEIGHED if options.part == "weights" else NEIGHBOURS
    names = list(dict.fromkeys(options.only or known))
    if not options.address.is_loopback:
        parser.error(f"{options.address} is no loopback address")
    if len(options.binaries) != (2 if options.part == "alone" else 1):
        parser.error("alone takes two binaries, and each other part one")
    if not set(names) <= set(known):
        parser.error(f"{options.part} has only {', '.join(known)}")
    if options.part == "run" and len(names) != 1:
        parser.error("run takes one neighbour, by --only")
    if options.seconds is not None and options.seconds < 1:
        parser.error("--seconds is at least 1")
    options.address, options.neighbours = str(options.address), [known[name] for name in names]
    options.seconds = options.seconds or PARTS[options.part][1]
    options.roles |= options.part == "weights"
    return options


def end(sign: int, _: object) -> None:
    """The default action would leave the nodes running, and so would a second signal during the cleanup."""
    for ending in ENDINGS:
        signal.signal(ending, lambda *_: None)
    sys.exit(128 + sign)


def main() -> None:
    options = parse()
    for ending in ENDINGS:
        signal.signal(ending, end)
    try:
        with ExitStack() as stack:
            passed = PARTS[options.part][0](stack, options)
    except Refused as refusal:
        raise SystemExit(f"refused: {refusal}") from None
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()

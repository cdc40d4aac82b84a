#!/usr/bin/env python3
"""Measures streaming, hints and repair to a node in another data centre, with and without a delay (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import queue
import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress

from nodes import Node, wait_for

NODES, PROXIES, FAR = "127.95.0.", "127.95.1.", 3
KEYSPACE = "CREATE KEYSPACE kula_load WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
ROWS = {"streaming": 800_000, "hints": 150_000, "small hints": 400_000, "repair": 250_000}
PEER_PORT = 7000


class Line:
    """A proxy before a node's peer port, which delays each direction to or from the far node by half a round trip."""

    def __init__(self, number: int, round_trip: float) -> None:
        self.number, self.round_trip = number, round_trip
        self.listener = socket.create_server((f"{PROXIES}{number}", PEER_PORT))
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                caller = self.listener.accept()[0]
                try:
                    called = socket.create_connection((f"{NODES}{self.number}", PEER_PORT))
                    # The first frame introduces the caller with its address.
                    crosses = self.number == FAR or f"{PROXIES}{FAR}:".encode() in caller.recv(4096, socket.MSG_PEEK)
                except OSError:
                    caller.close()
                    continue
                delay = self.round_trip / 2 if crosses else 0.0
                for source, target in [(caller, called), (called, caller)]:
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    chunks: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
                    threading.Thread(target=self.receive, args=(source, chunks, delay), daemon=True).start()
                    threading.Thread(target=self.send, args=(target, chunks), daemon=True).start()

    def receive(self, source: socket.socket, chunks: queue.SimpleQueue[tuple[float, bytes]], delay: float) -> None:
        with suppress(OSError):
            while chunk := source.recv(1 << 18):
                chunks.put((time.monotonic() + delay, chunk))
        chunks.put((0.0, b""))

    def send(self, target: socket.socket, chunks: queue.SimpleQueue[tuple[float, bytes]]) -> None:
        with suppress(OSError):
            for due, chunk in iter(chunks.get, (0.0, b"")):
                if (wait := due - time.monotonic()) > 0:
                    time.sleep(wait)
                target.sendall(chunk)
            target.shutdown(socket.SHUT_RDWR)


def rate_of(far: Node, rows: int, begin: Callable[[], object]) -> float:
    """Rows a second that the far node stores, from its first row to its last."""

    def stored() -> float:
        try:
            return far.metric("kula_storage_writes_total")
        except OSError:
            return 0

    before = stored()
    begin()
    wait_for("the first row", lambda: stored() > before, every=0.1)
    began = time.monotonic()
    wait_for("the last row", lambda: stored() >= before + rows, every=0.1)
    return rows / (time.monotonic() - began)


def measure(binary: str, work: str, round_trip: float, rows: int) -> float:
    """Two nodes have rows that the third one lacks."""
    with ExitStack() as stack:
        nodes = []
        for number in (1, 2, 3):
            stack.enter_context(closing(Line(number, round_trip)))
            settings = [f"node.dc=dc{2 if number == FAR else 1}", f"listen.advertise={PROXIES}{number}"]
            settings += [f"join.seeds={PROXIES}1:{PEER_PORT}", f"join.expect={2 if work == 'streaming' else 3}"]
            settings += ["hints.max_bytes=0"] if work == "repair" else []
            nodes.append(stack.enter_context(Node(binary, f"n{number}", f"{NODES}{number}", *settings)))
        near, far = nodes[0], nodes[-1]
        founders = nodes[:2] if work == "streaming" else nodes
        for node in founders:
            node.spawn()
        wait_for("a ring", lambda: all(node.is_ready() for node in founders))
        near.cql().query(KEYSPACE)
        near.load("create")
        far.stop()
        value_bytes = 100 if work == "small hints" else 1024
        load = near.load(f"load --keys {rows} --value-bytes {value_bytes} --connections 4 --pipeline 32 --span 10m")
        if load["errors"]:
            raise SystemExit(f"the load has failed: {load}")
        near.cql().settle()

        def begin() -> None:
            far.spawn()
            if work == "streaming":
                wait_for("the new node", lambda: bool(json.loads(near.get("/v1/plan"))["waiting"]))
                near.command("plan", "join", far.name)
                near.command("plan", "commit", "--version", str(json.loads(near.get("/v1/plan"))["version"]))

        return rate_of(far, rows, begin)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--only", nargs="+", choices=ROWS, default=list(ROWS))
    options = parser.parse_args()
    for work in options.only:
        without, delayed = (measure(options.binary, work, round_trip, ROWS[work]) for round_trip in (0.0, 0.08))
        print(
            f"{work}: {without:.0f} rows/s without a delay, {delayed:.0f} at 80 ms: {delayed / without:.2f}", flush=True
        )


if __name__ == "__main__":
    main()

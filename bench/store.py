#!/usr/bin/env python3
"""Measures a backup and a restore of one node at an S3 store with and without a delay (bench/README.md)."""

from __future__ import annotations

import argparse
import os
import random
import resource
import statistics
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import indexes

DELAY = 0.03
ROUNDS = 3


class Store(ThreadingHTTPServer):
    """Objects in memory. A complete server would be slower than the delay that is measured."""

    request_queue_size = 256
    objects: dict[str, bytes]
    delay: float


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Store

    def log_message(self, format: str, *arguments: object) -> None:
        pass

    def handle_expect_100(self) -> bool:
        time.sleep(self.server.delay)
        return super().handle_expect_100()

    def answer(self, status: int, body: bytes | memoryview = b"", span: str | None = None) -> None:
        time.sleep(self.server.delay)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        if span:
            self.send_header("Content-Range", span)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_PUT(self) -> None:
        self.server.objects[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200)

    def do_HEAD(self) -> None:
        self.answer(200 if self.path in self.server.objects else 404, self.server.objects.get(self.path, b""))

    def do_GET(self) -> None:
        stored, prefix = self.server.objects.get(self.path), parse_qs(urlsplit(self.path).query).get("prefix")
        if prefix:
            self.answer(200, self.listed(prefix[0]))
        elif stored is None:
            self.answer(404)
        else:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            last = min(last, len(stored) - 1)
            self.answer(206, memoryview(stored)[first : last + 1], f"bytes {first}-{last}/{len(stored)}")

    def listed(self, prefix: str) -> bytes:
        entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        objects = [(path.removeprefix("/b/"), len(stored)) for path, stored in list(self.server.objects.items())]
        entries = "".join(entry.format(*one) for one in objects if one[0].startswith(prefix))
        return f"<ListBucketResult>{entries}</ListBucketResult>".encode()


@dataclass
class Cost:
    seconds: float
    cpu_seconds: float


def cost_of(node: indexes.Node, *words: str) -> Cost:
    """Runs a backup command. The CPU is that of the node and the command together."""

    def cpu() -> float:
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return node.server.cpu() + commands.ru_utime + commands.ru_stime

    began, cpu_before = time.monotonic(), cpu()
    node.command("backup", *words, "s3://b/k")
    return Cost(time.monotonic() - began, cpu() - cpu_before)


def fill(node: indexes.Node, rows: int) -> None:
    node.server.query("CREATE TABLE t (k int PRIMARY KEY, v blob)")
    node.server.load(
        "INSERT INTO t (k, v) VALUES (?, ?)", lambda k: [indexes.number(k), random.randbytes(1000)], rows, 50
    )
    node.command("flush")
    node.server.settle()


def measure(binaries: list[str], store: Store, rows: int) -> dict[tuple[str, str, float], list[Cost]]:
    """The costs by binary, step and delay. The binaries take turns."""
    costs: dict[tuple[str, str, float], list[Cost]] = defaultdict(list)
    with ExitStack() as stack:
        sources = {}
        for number, binary in enumerate(binaries):
            sources[binary] = stack.enter_context(indexes.started(binary, f"127.49.1.{10 + number}"))
            fill(sources[binary], rows)
        for store.delay in [0.0, DELAY] * ROUNDS:
            for binary, source in sources.items():
                store.objects = {}
                costs[binary, "backup", store.delay].append(cost_of(source, "create", "--to"))
                with indexes.started(binary, "127.49.1.2") as new:
                    new.server.query(f"DROP KEYSPACE {indexes.KEYSPACE}")
                    restore = cost_of(new, "restore", "--table", f"{indexes.KEYSPACE}.t", "--from")
                    costs[binary, "restore", store.delay].append(restore)
    return costs


def describe(near: list[Cost], far: list[Cost], megabytes: float) -> str:
    ratios = sorted(one.seconds / other.seconds for one, other in zip(near, far, strict=True))
    rates = [megabytes / statistics.median(cost.seconds for cost in costs) for costs in (near, far)]
    cpu = sorted(1000 * cost.cpu_seconds / megabytes for cost in near + far)
    return (
        f"{rates[0]:.0f} MB/s, and {rates[1]:.0f} MB/s at {DELAY * 1000:.0f} ms a request: "
        f"{statistics.median(ratios):.2f} ({ratios[0]:.2f}-{ratios[-1]:.2f}); "
        f"{statistics.median(cpu):.1f} ms of CPU for each MB ({cpu[0]:.1f}-{cpu[-1]:.1f})"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+", metavar="binary", help="several binaries are measured in turns")
    parser.add_argument("--rows", type=int, default=1_000_000, help="rows of 1,000 random bytes, a multiple of 50")
    arguments = parser.parse_args()
    store = Store(("127.49.1.3", 0), Request)
    threading.Thread(target=store.serve_forever, daemon=True).start()
    os.environ.update(AWS_ACCESS_KEY_ID="bench", AWS_SECRET_ACCESS_KEY="bench", KULA_BACKUP_PASSPHRASE="bench")
    os.environ["AWS_ENDPOINT_URL_S3"] = f"http://127.49.1.3:{store.server_port}"
    costs = measure(arguments.binaries, store, arguments.rows)
    for step in ["backup", "restore"]:
        for binary in arguments.binaries:
            near, far = costs[binary, step, 0.0], costs[binary, step, DELAY]
            print(f"{step}, {binary}: {describe(near, far, arguments.rows / 1000)}")


if __name__ == "__main__":
    main()

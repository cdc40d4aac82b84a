"""Three nodes with TLS and roles on loopback, and what an operator does with them."""

from __future__ import annotations

import json
import os
import ssl
import subprocess
import tempfile
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from indexes import Server
from nodes import Node, wait_for

HANG_SECONDS = 120
# Whatever is kept for a time is kept briefly, so that a minute stands for years.
SETTINGS = [
    "auth.roles=true",
    "changes.keep=30s",
    "coordinator.read_timeout=60s",
    "coordinator.write_timeout=60s",
    "join.expect=3",
    "node.memory=1GiB",
    "node.threads=1",
    "repair.seal_every=2s",
    "storage.auto_snapshot=1s",
    "storage.commitlog_segment=256KiB",
]


class Member(Node):
    tls: ssl.SSLContext

    def ask(self, method: str, path: str, body: Any = None) -> str:
        with closing(HTTPSConnection(self.host, 7080, timeout=HANG_SECONDS, context=self.tls)) as connection:
            sent = None if body is None else json.dumps(body)
            connection.request(method, path, sent, {"Content-Type": "application/json"} if sent else {})
            answer = connection.getresponse()
            text = answer.read().decode()
        if answer.status >= 300:
            raise ConnectionError(f"{method} {path} at {self.name}: {text}")
        return text

    def get(self, path: str) -> str:
        return self.ask("GET", path)

    def cql(self) -> Server:
        return Server(self.host, self.pid, tls=self.tls)


class Cluster:
    """The first node takes the requests and never stops, so that it keeps whatever piles up in memory."""

    def __init__(self, binary: str, stack: ExitStack) -> None:
        self.binary, self.stack = binary, stack
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kula-ageing-")))
        self.certs, self.store = self.home / "certs", self.home / "store"
        self.hosts = [f"127.79.{os.getpid() % 256}.{number}" for number in (1, 2, 3)]
        self.kula("cert", "init")
        self.tls = ssl.create_default_context(cafile=self.certs / "ca.crt")
        self.tls.load_cert_chain(next(self.certs.rglob("client.crt")), next(self.certs.rglob("client.key")))
        self.nodes = [self.spawn(f"n{number}", host) for number, host in enumerate(self.hosts, 1)]
        self.first = self.nodes[0]
        self.wait_linked()
        self.session = self.first.cql()

    def spawn(self, name: str, host: str) -> Member:
        self.kula("cert", "issue", "node", name, "--host", host)
        seeds = ",".join(f"{seed}:7000" for seed in self.hosts)
        node = Member(self.binary, name, host, *SETTINGS, f"join.seeds={seeds}", f"tls.certs={self.certs}/nodes/{name}")
        node.tls = self.tls
        self.stack.enter_context(node).spawn()
        return node

    def command(self, *words: str) -> list[str]:
        return [self.binary, f"--at=https://{self.hosts[0]}:7080", f"--certs={self.certs}", "--yes", *words]

    def kula(self, *words: str) -> str:
        done = subprocess.run(self.command(*words), capture_output=True, text=True, timeout=HANG_SECONDS)
        if done.returncode != 0:
            raise ChildProcessError(f"kula {' '.join(words)}: {done.stderr}")
        return done.stdout

    def cql(self, statements: str) -> None:
        for statement in filter(str.strip, statements.split(";")):
            self.session.query(statement)

    def wait_linked(self) -> None:
        def is_ok(node: Member) -> bool:
            return node.is_ready() and json.loads(node.get("/v1/status"))["verdict"] == "ok"

        wait_for("a healthy cluster", lambda: all(map(is_ok, self.nodes)), HANG_SECONDS, every=0.2)

    def task(self, kind: str, table: str | None = None) -> None:
        """Runs a task on all nodes to its end."""
        started = json.loads(self.first.ask("POST", "/v1/tasks", {"kind": kind, "table": table}))["id"]

        def is_done() -> bool:
            parts = [task for task in json.loads(self.first.get("/v1/tasks"))["tasks"] if task["id"] == started]
            if any(part["state"] == "failed" for part in parts):
                raise ChildProcessError(f"{kind} has failed: {parts}")
            return {part["state"] for part in parts} == {"done"}

        wait_for(kind, is_done, HANG_SECONDS, every=0.01)

    def seal_rounds(self) -> float:
        return sum(node.metric("kula_repair_seal_rounds_total") for node in self.nodes)

    def of_table(self, metric: str, table: str) -> float:
        """The highest value among the nodes."""
        return max(node.metric(f'kula_table_{metric}{{table="{table}"}}') for node in self.nodes)

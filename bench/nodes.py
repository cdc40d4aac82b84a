"""Nodes on loopback for the benchmarks of large machines (bench/README.md)."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from indexes import Server

PORTS = {"cql": 9042, "http": 7080, "binary": 7000}


def wait_for(what: str, condition: Callable[[], bool], seconds: float = 600, every: float = 0.05) -> None:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError(what)
        time.sleep(every)


def loopback_bytes() -> int:
    return int(Path("/proc/net/dev").read_text().partition("lo:")[2].split()[0])


class Node:
    """A process with its own data directory. Both end with the `with` block."""

    def __init__(self, binary: str, name: str, host: str, *settings: str) -> None:
        self.binary, self.name, self.host, self.settings = binary, name, host, list(settings)
        self.data = Path(tempfile.mkdtemp(prefix="kula-bench-"))
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Node:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.data)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def spawn(self, *flags: str) -> None:
        words = ["node", "--name", self.name, "--address", self.host, "--data", str(self.data), *flags]
        settings = ["log.level=error", "listen.connections_per_client=0", "storage.reserve=1GiB", *self.settings]
        self.process = subprocess.Popen([*self.wrapper(), self.binary, *words, *(f"--set={it}" for it in settings)])

    def wrapper(self) -> list[str]:
        """The program that runs the binary, with its arguments."""
        return []

    def start(self) -> float:
        """Returns the seconds until the node is ready."""
        began = time.monotonic()
        self.spawn()
        wait_for(f"{self.name} is not ready", self.is_ready, every=0.01)
        return time.monotonic() - began

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait()

    def is_ready(self) -> bool:
        if not self.process or self.process.poll() is not None:
            raise ChildProcessError(f"{self.name} has ended")
        try:
            return bool(self.get("/healthz/ready"))
        except OSError:
            return False

    @property
    def pid(self) -> int:
        return self.process.pid if self.process else 0

    def get(self, path: str) -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.host}:7080{path}", timeout=60) as answer:
            return str(answer.read().decode())

    def metric(self, prefix: str) -> float:
        """The sum of the series that begin so."""
        return sum(float(line.split()[-1]) for line in self.get("/metrics").splitlines() if line.startswith(prefix))

    def command(self, *words: str) -> str:
        run = [self.binary, *words, "--at", f"http://{self.host}:7080", "--yes"]
        return subprocess.run(run, check=True, stdout=subprocess.PIPE, text=True).stdout

    def task(self, kind: str) -> None:
        """Runs a task on all nodes to its end."""
        started = json.loads(self.command(kind, "--output", "json").splitlines()[0])["id"]

        def is_done() -> bool:
            states = {task["state"] for task in json.loads(self.get("/v1/tasks"))["tasks"] if task["id"] == started}
            if states & {"failed", "cancelled"}:
                raise ChildProcessError(f"{kind} has failed: {self.get('/v1/tasks')}")
            return states == {"done"}

        wait_for(kind, is_done, seconds=3600, every=0.1)

    def load(self, words: str, protocol: str = "cql", nodes: Sequence[Node] = ()) -> Any:
        """One turn of `kula bench load` at `nodes`, or else at this node."""
        return json.loads(self.command(*self.load_words(words, protocol, nodes)) or "{}")

    def load_words(self, words: str, protocol: str = "cql", nodes: Sequence[Node] = ()) -> list[str]:
        addresses = ",".join(f"{node.host}:{PORTS[protocol]}" for node in nodes or [self])
        return ["bench", "load", protocol, *words.split(), "--nodes", addresses, "--pids", str(self.pid)]

    def cql(self) -> Server:
        return Server(self.host, self.pid)

    def mebibytes(self, field: str = "VmRSS") -> float:
        return int(Path(f"/proc/{self.pid}/status").read_text().partition(f"{field}:")[2].split()[0]) / 1024

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def files(self) -> int:
        return sum(len(os.listdir(shard)) for shard in self.data.glob("shard-*"))

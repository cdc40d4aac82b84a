"""pytest fixtures for a throw-away node of `kula dev`. Installing kula-client makes them available.

    def test_orders(kula_node):
        session = Cluster([kula_node.host], port=kula_node.cql_port).connect()

The binary is the one that KULA_BINARY names, or else `kula` on the PATH.
"""

import json
import os
import selectors
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

# Only a hang reaches this bound.
TIMEOUT_SECONDS = 60


@dataclass(frozen=True)
class DevNode:
    """The addresses of a node that is ready."""

    host: str
    cql_port: int
    url: str
    dc: str


class DevNodeError(Exception):
    """The node did not start."""


@contextmanager
def dev_node(*options: str) -> Iterator[DevNode]:
    """Runs a node with these options of `kula dev`, and removes its data at the end."""
    wanted = os.environ.get("KULA_BINARY") or "kula"
    binary = shutil.which(wanted)
    if binary is None:
        raise DevNodeError(f"there is no program {wanted}: put kula on the PATH, or set KULA_BINARY")
    command = [binary, "dev", "--output", "json", "--watch-stdin", *options]
    # A pipe that nobody reads would block the node's warnings.
    with tempfile.TemporaryFile() as log:
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log) as process:
            try:
                line = _first_line(process)
                if not line:
                    log.seek(0)
                    raise DevNodeError(log.read().decode(errors="replace") or "kula dev did not get ready")
                node = json.loads(line)
                yield DevNode(node["host"], node["cql_port"], node["url"], node["dc"])
            finally:
                # A forked worker may hold the pipe open, so closing it is not enough.
                process.terminate()


def _first_line(process: "subprocess.Popen[bytes]") -> bytes:
    assert process.stdout is not None
    with selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)
        return process.stdout.readline() if selector.select(TIMEOUT_SECONDS) else b""


@pytest.fixture(scope="session")
def kula_node() -> Iterator[DevNode]:
    """One node that all tests of the run share."""
    with dev_node() as node:
        yield node


@pytest.fixture
def fresh_kula_node() -> Iterator[DevNode]:
    """An empty node for this test alone."""
    with dev_node() as node:
        yield node

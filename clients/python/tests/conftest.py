"""Tables with a change feed at the node of the run."""

import itertools
import os
import subprocess

import pytest

NUMBERS = itertools.count()


@pytest.fixture(scope="session")
def cli(kula_node):
    """Runs the command line against the node."""

    def run(*words):
        binary = os.environ.get("KULA_BINARY") or "kula"
        subprocess.run([binary, "--at", kula_node.url, *words], check=True, timeout=60)

    run("keyspace", "create", "feeds", "--rf", "1")
    return run


@pytest.fixture
def table():
    """A table's name that no other test uses."""
    return f"feeds.t{next(NUMBERS)}"


@pytest.fixture
def cql(cli, kula_node, table):
    """Runs statements, in which `$t` stands for the test's table."""
    node = f"{kula_node.host}:{kula_node.cql_port}"
    return lambda *statements: cli("cql", node, "-e", "; ".join(statements).replace("$t", table))

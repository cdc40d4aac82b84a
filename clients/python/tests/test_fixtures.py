"""The fixtures as a user gets them: from the installed package, with the binary of KULA_BINARY."""

import socket

import kula
import kula_pytest
import pytest


def test_a_fresh_node_shares_nothing_with_the_node_of_the_run(kula_node, fresh_kula_node):
    kula.Kula(kula_node.url).put("greeting", b"hello")
    assert kula.Kula(kula_node.url).get("greeting").value == b"hello"
    assert kula.Kula(fresh_kula_node.url).get("greeting").value is None


def test_a_node_ends_with_its_block_and_leaves_no_data(monkeypatch, tmp_path):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with kula_pytest.dev_node("--dc", "datacenter1") as node:
        assert node.dc == "datacenter1"
        socket.create_connection((node.host, node.cql_port)).close()
        assert list(tmp_path.iterdir())
    assert not list(tmp_path.iterdir())
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((node.host, node.cql_port))


def test_a_node_that_cannot_start_says_why(monkeypatch):
    with pytest.raises(kula_pytest.DevNodeError, match="node.threads"), kula_pytest.dev_node("--set", "node.threads=0"):
        pass
    monkeypatch.setenv("KULA_BINARY", "/nowhere/kula")
    with pytest.raises(kula_pytest.DevNodeError, match="KULA_BINARY"), kula_pytest.dev_node():
        pass

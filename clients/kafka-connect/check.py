"""The connector with a real broker, worker and cluster. Run it through ./check, which builds what it needs."""

from __future__ import annotations

import os
import random
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

import debezium
from stack import (
    KULA,
    NODES,
    PASSWORD,
    SCHEMA,
    Stack,
    await_tasks,
    cursors,
    eventually,
    require,
    rest,
    run,
    statement,
    step,
    stop,
)

ORDERS = {"token.ranges": "4", "tasks.max": "2"}
LINES = {"token.ranges": "2", "range.deletes": "record", "truncates": "record", "topic.partitions": "3"}


def bad_settings(stack: Stack) -> None:
    step("bad settings are refused")
    run([KULA, "cert", "init", "--certs", str(stack.work / "other")])
    stack.kula("keyspace", "alter", "kv", "--mode", "sloppy")
    for table, settings, expected in [
        ("lines", {}, "range.deletes: shop.lines has clustering columns"),
        ("no_cdc", {}, "K0430"),
        ("missing", {}, "404"),
        ("orders", {"kula.password": "wrong"}, "401"),
        ("orders", {"kula.ca.file": str(stack.work / "other" / "ca.crt")}, "check kula.ca.file"),
        ("orders", {"kula.urls": f"https://{NODES[0]}:7081"}, "no node can be used"),
        ("orders", {**debezium.STATEFUL, "state.table": "shop.missing"}, "CREATE TABLE"),
        ("orders", {**debezium.STATEFUL, "state.table": "shop.no_cdc"}, "CREATE TABLE"),
        ("orders", {**debezium.STATEFUL, "state.table": "kv.sent"}, "state.table: the keyspace kv is sloppy"),
        ("orders", {**debezium.STATEFUL, "state.table": "missing.sent"}, "state.table: "),
        ("orders", {**debezium.STATEFUL, "state.nodes": f"{NODES[0]}:7081"}, "state.nodes: no node can be used"),
    ]:
        answer = rest("PUT", "/connector-plugins/KulaSourceConnector/config/validate", stack.config(table, settings))
        errors = [error for config in answer["configs"] for error in config["value"]["errors"]]
        require(len(errors) == 1 and expected in errors[0], f"{errors} lacks {expected}")


def types_and_drop(stack: Stack) -> None:
    step("types arrive as documented, and a drop fails the task")
    uuid = "00000000-0000-4000-8000-000000000001"
    stack.cql(
        f"INSERT INTO shop.kinds (id, b, t, d, clock, price, big, f, m, p, pair, v) VALUES ({uuid}, 0xff00,"
        " '1970-01-01T00:00:01.5Z', '1970-01-03', '00:00:01', 1.50, 9223372036854775807, 0.1, {1: 'a'},"
        " {city: 'Oslo'}, (1, null), [1, 2]);"
    )
    row = {"id": uuid, "b": "/wA=", "t": 1500, "d": 2, "clock": 10**9, "price": "1.50", "big": 2**63 - 1, "f": 0.1}
    row |= {"m": {"1": "a"}, "p": {"city": "Oslo", "zip": None}, "pair": {"field1": 1, "field2": None}, "v": [1, 2]}
    stack.connect("kinds", {})
    eventually(lambda: require((view := stack.views("shop.kinds")) == {"shop.kinds": [row]}, view))
    stack.cql("DROP TABLE shop.kinds;")
    await_tasks("kinds", 1, "FAILED", "the table was dropped")


def faults(stack: Stack) -> None:
    step("a snapshot under writes")
    stack.cql("".join(statement() for _ in range(4000)))
    with stack.writing():
        stack.connect("orders", ORDERS)
        stack.connect("lines", LINES)
        await_tasks("orders", 2)
        time.sleep(6)
    eventually(stack.compare)

    with stack.writing():
        step("kill -9 of a node")
        stack.cluster("kill", "n2")
        time.sleep(4)
        step("kill -9 of the worker")
        stack.kill("worker")
        stack.start_worker()
        await_tasks("orders", 2)
    eventually(stack.compare)

    with stack.writing():
        step("the node returns, a column is added, a table is truncated, and the number of tasks changes")
        stack.cluster("start", "n2")
        stack.cql("ALTER TABLE shop.orders ADD extra int; UPDATE shop.orders SET extra = 1 WHERE id = -1;")
        eventually(lambda: stack.cql("TRUNCATE shop.lines;"))
        stack.connect("orders", {**ORDERS, "tasks.max": "3"})
        await_tasks("orders", 3)
        time.sleep(3)
    eventually(stack.compare)


def offsets(stack: Stack) -> None:
    step("the offsets of an idle table advance")
    time.sleep(4)
    before = cursors("orders")
    require(len(before) == 4, before)
    stack.cql("".join(f"INSERT INTO shop.lines (id, n) VALUES ({key}, 0);" for key in range(20)))
    eventually(lambda: require(not before & cursors("orders"), "a cursor stands still"))

    step("another number of token ranges is refused")
    stack.connect("orders", {**ORDERS, "token.ranges": "2"})
    await_tasks("orders", 2, "FAILED", "the stored offsets are for 4")
    stack.connect("orders", ORDERS)
    await_tasks("orders", 2)

    step("a gap fails the task, and a new snapshot mends the topic")
    stop("lines")
    stack.cql("ALTER TABLE shop.lines WITH cdc = false;" + "".join(statement() for _ in range(500)))
    stack.cql("ALTER TABLE shop.lines WITH cdc = true;")
    rest("PUT", "/connectors/lines/resume")
    await_tasks("lines", 1, "FAILED", "K0431")
    stop("lines")
    rest("DELETE", "/connectors/lines/offsets")
    rest("PUT", "/connectors/lines/resume")
    eventually(stack.compare)
    await_tasks("lines", 1)


FORMATS = {"kula": [bad_settings, types_and_drop, faults, offsets], "debezium": [debezium.check]}


def check(record_format: str) -> None:
    stack = Stack(Path(tempfile.mkdtemp(prefix="kula-connect-")))
    step(f"the format {record_format}; after a failure the logs stay in {stack.work}")
    try:
        stack.start_broker()
        stack.cluster("up", "3", "--secure", "--base", "127.66.0.0")
        stack.cql(SCHEMA + f"CREATE ROLE connect WITH LOGIN = true AND PASSWORD = '{PASSWORD}';")
        stack.cql("GRANT SELECT ON KEYSPACE shop TO connect;")
        stack.start_worker()
        for scenario in FORMATS[record_format]:
            scenario(stack)
    finally:
        for name in list(stack.processes):
            stack.kill(name)
        if (stack.work / "cluster").exists():
            stack.cluster("down")
    shutil.rmtree(stack.work)
    step("passed")


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if not set(sys.argv[1:]) <= set(FORMATS):
        sys.exit("usage: check [kula] [debezium]")
    random.seed(os.environ.get("KULA_TEST_SEED", "1"))
    for record_format in sys.argv[1:] or FORMATS:
        check(record_format)


if __name__ == "__main__":
    main()

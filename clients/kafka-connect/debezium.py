"""The part of check.py in which Flink and Debezium's JDBC sink must end with the rows that Kula has."""

from __future__ import annotations

import signal
import time
from functools import partial
from typing import Any

from readers import WITH_SCHEMAS, FlinkTable, flink, postgres, sql, start_sink
from stack import REST_PORT, Stack, await_tasks, eventually, require, require_equal, rest, statement, step, stop

# Flink without a key needs every record, so these topics are not compacted.
STATELESS = {"record.format": "debezium", "topic.creation.default.cleanup.policy": "delete"}
STATEFUL = {**STATELESS, **WITH_SCHEMAS, "state.table": "shop.sent"}
DIVIDED = {**STATEFUL, "token.ranges": "3", "tasks.max": "2"}
SINGLE = {**STATELESS, **WITH_SCHEMAS, "truncates": "record", "topic.partitions": "1"}
SCHEMA = """
CREATE TABLE shop.sent (feed text, part text, slot text, entry text, PRIMARY KEY ((feed, part), slot));
GRANT MODIFY ON shop.sent TO connect;
CREATE TABLE shop.notes (id int PRIMARY KEY, note text, kept int) WITH cdc = true;
"""
ORDERS = FlinkTable({"id": "INT", "note": "STRING", "tags": "ARRAY<STRING>"}, "id")
TOPICS = {
    "shop.orders": ORDERS,
    "shop.lines": FlinkTable({"id": "INT", "n": "INT", "note": "STRING"}, "id, n"),
    "shop.lines.static": FlinkTable({"id": "INT", "owner": "STRING"}, "id"),
}
UUID = "00000000-0000-4000-8000-000000000001"
TIME = "2027-01-04T10:00:01.5"
# Each column's type and value in CQL, in Flink and in PostgreSQL. The first four are the primary key.
TYPES: list[tuple[str, str, str, Any, str, Any]] = [
    ("uuid", UUID, "STRING", UUID, "uuid", UUID),
    ("timestamp", f"'{TIME}Z'", "TIMESTAMP_LTZ(3)", f"{TIME}Z", "timestamptz", f"{TIME}+00:00"),
    ("date", "'1969-12-30'", "INT", -2, "date", "1969-12-30"),
    ("frozen<tuple<int, text>>", "(1, 'a')", "STRING", '[1,"a"]', "text", '[1,"a"]'),
    ("time", "'00:00:01.5'", "BIGINT", 1_500_000_000, "time", "00:00:01.5"),
    ("blob", "0xff00", "BYTES", "/wA=", "bytea", "\\xff00"),
    ("decimal", "1.25", "DECIMAL(9, 2)", 1.25, "text", "1.25"),
    ("tinyint", "-3", "TINYINT", -3, "int2", -3),
    ("bigint", str(2**63 - 1), "BIGINT", 2**63 - 1, "int8", 2**63 - 1),
    ("double", "0.1", "DOUBLE", 0.1, "float8", 0.1),
    ("boolean", "true", "BOOLEAN", True, "bool", True),
    ("inet", "'127.0.0.1'", "STRING", "127.0.0.1", "text", "127.0.0.1"),
    ("duration", "1d", "STRING", "1d", "text", "1d"),
    ("map<int, text>", "{1: 'a'}", "STRING", '{"1":"a"}', "json", {"1": "a"}),
    ("place", "{city: 'Oslo', zip: 1}", "STRING", '{"city":"Oslo","zip":1}', "json", {"city": "Oslo", "zip": 1}),
    ("set<uuid>", f"{{{UUID}}}", "STRING", f'["{UUID}"]', "json", [UUID]),
    ("vector<float, 2>", "[0.5, 2.5]", "ARRAY<FLOAT>", [0.5, 2.5], "_float4", [0.5, 2.5]),
    ("list<smallint>", "[1]", "ARRAY<SMALLINT>", [1], "_int2", [1]),
    ("list<int>", "[1]", "ARRAY<INT>", [1], "_int4", [1]),
    ("list<bigint>", "[1]", "ARRAY<BIGINT>", [1], "_int8", [1]),
    ("list<double>", "[0.5]", "ARRAY<DOUBLE>", [0.5], "_float8", [0.5]),
    ("list<boolean>", "[true]", "ARRAY<BOOLEAN>", [True], "_bool", [True]),
]
CQL_TYPES, CQL_ROW, FLINK_TYPES, FLINK_ROW, SQL_TYPES, SQL_ROW = (
    {f"c{number}": part for number, part in enumerate(parts)} for parts in zip(*TYPES)
)


def await_sql(query: str, rows: list[dict[str, Any]]) -> None:
    eventually(lambda: require_equal(query, sql(query), rows))


def compare_sink(stack: Stack) -> None:
    for topic, rows in stack.tables().items():
        await_sql(f"SELECT * FROM {topic.replace('.', '_')}", rows)
        step(f"  PostgreSQL has the {len(rows)} rows of {topic}")


def compare_flink(stack: Stack, more: dict[str, FlinkTable], of_more: list[dict[str, Any]], by_key: bool) -> None:
    tables = stack.tables()
    for topic, rows in flink(stack.work, TOPICS | more, by_key).items():
        require_equal(f"Flink's {topic}", rows, tables.get(topic, of_more))
        step(f"  Flink has the {len(rows)} rows of {topic}")


def types(stack: Stack) -> None:
    step("types become the sink's own, also in the key of a delete")
    columns = ", ".join(f"{name} {kind}" for name, kind in CQL_TYPES.items())
    insert = f"INSERT INTO shop.typed ({', '.join(CQL_ROW)}) VALUES ({', '.join(CQL_ROW.values())});"
    other = UUID[:-1] + "2"
    stack.cql(f"CREATE TABLE shop.typed ({columns}, PRIMARY KEY (c0, c1, c2, c3)) WITH cdc = true;{insert}")
    stack.cql(f"INSERT INTO shop.typed (c0, c1, c2, c3) VALUES ({other}, 0, '2027-01-01', (2, null));")
    stack.connect("typed", STATEFUL)
    stack.connect("typed", {**STATEFUL, "name": "precise", "topic": "precise", "decimal.handling.mode": "precise"})
    await_sql("SELECT count(*) FROM shop_typed", [{"count": 2}])
    stack.cql(f"DELETE FROM shop.typed WHERE c0 = {other};{insert}")
    await_sql("SELECT * FROM shop_typed", [SQL_ROW])
    await_sql("SELECT c6 FROM precise", [{"c6": 1.25}])
    described = sql("SELECT column_name, udt_name FROM information_schema.columns WHERE table_name = 'shop_typed'")
    require({row["column_name"]: row["udt_name"] for row in described} == SQL_TYPES, described)
    stop("precise")
    stop("typed")


def removals(stack: Stack) -> None:
    step("a snapshot under writes, with three Kafka partitions and two tasks")
    stack.cql("".join(statement() for _ in range(1500)))
    with stack.writing():
        stack.connect("orders", DIVIDED)
        stack.connect("lines", DIVIDED)
        stack.connect("orders", {**STATELESS, "name": "stateless", "topic": "stateless"})
        await_tasks("lines", 2)
        time.sleep(4)
    compare_sink(stack)

    step("a truncate under writes, and a range delete in a wide partition that a part of its rows survives")
    with stack.writing():
        eventually(lambda: stack.cql("TRUNCATE shop.lines;"))
        wide = (f"INSERT INTO shop.lines (id, n) VALUES (-1, {n}) USING TIMESTAMP {{{n % 2}}};" for n in range(3000))
        now = time.time_ns() // 1000
        stack.cql(f"BEGIN UNLOGGED BATCH {''.join(wide).format(now, now + 2)} APPLY BATCH;")
        await_sql("SELECT count(*) FROM shop_lines WHERE id = -1", [{"count": 3000}])
        stack.cql(f"DELETE FROM shop.lines USING TIMESTAMP {now + 1} WHERE id = -1 AND n > 100;")
        stack.cql("UPDATE shop.lines SET owner = 'wide' WHERE id = -1;")
    compare_sink(stack)
    compare_flink(stack, {"shop.typed": FlinkTable(FLINK_TYPES, "")}, [FLINK_ROW], by_key=False)


def faults(stack: Stack) -> None:
    step("kill -9 of a node and of the worker under writes, and a new column")
    with stack.writing():
        stack.cluster("kill", "n2")
        time.sleep(2)
        eventually(lambda: stack.cql("DELETE FROM shop.lines WHERE id = -1;"))
        stack.kill("worker")
        stack.cluster("start", "n2")
        stack.cql("ALTER TABLE shop.orders ADD extra int;")
    stack.start_worker()
    compare_sink(stack)

    step("after a gap, a new snapshot deletes the rows that are gone")
    stop("lines")
    stack.cql("ALTER TABLE shop.lines WITH cdc = false;" + "".join(statement() for _ in range(500)))
    stack.cql("ALTER TABLE shop.lines WITH cdc = true;")
    rest("DELETE", "/connectors/lines/offsets")
    rest("PUT", "/connectors/lines/resume")
    compare_sink(stack)
    compare_flink(stack, {"stateless": ORDERS._replace(has_schemas=False)}, stack.tables()["shop.orders"], by_key=True)

    step("an emptied state table fails the tasks")
    stack.cql("TRUNCATE shop.sent;")
    await_tasks("lines", 2, "FAILED", "emptied or restored")


def large_rows(stack: Stack) -> None:
    step("a row that is too large names its key, and each way on works")
    query = "SELECT id, length(note), kept FROM shop_notes"
    settings = {**SINGLE, "topic.creation.default.max.message.bytes": "2000000"}

    def fail_at(key: int, length: int) -> None:
        stack.cql(f"INSERT INTO shop.notes (id, note, kept) VALUES ({key}, '{'x' * length}', 1);")
        await_tasks("notes", 1, "FAILED", f'the row {{"id":{key}}} of shop.notes')

    stack.connect("notes", settings)
    fail_at(1, 1_100_000)
    stack.cql(f"UPDATE shop.notes SET note = '{'x' * 1_044_000}' WHERE id = 1;")
    rest("POST", "/connectors/notes/tasks/0/restart")
    rows = [{"id": 1, "length": 1_044_000, "kept": 1}, {"id": 2, "length": 1_100_000, "kept": 1}, {"id": 3, "kept": 1}]
    await_sql(query, rows[:1])
    fail_at(2, 1_100_000)
    settings["producer.override.max.request.size"] = "2000000"
    stack.connect("notes", settings)
    await_sql(query, rows[:2])
    fail_at(3, 2_100_000)
    stack.connect("notes", {**settings, "large.rows": "trim"})
    await_sql(query, rows)

    step("with one partition and one token range, a truncate is Debezium's")
    stack.cql("TRUNCATE shop.notes; INSERT INTO shop.notes (id) VALUES (4);")
    await_sql(query, [{"id": 4}])


def unreadable_rows(stack: Stack) -> None:
    step("a row that the nodes cannot show names its key, and can be skipped")
    query = "SELECT encode(key, 'escape') AS key, value FROM shop_counts"
    stack.kula("table", "create", "shop.counts", "--type", "counter")
    stack.kula("table", "alter", "shop.counts", "--option", "cdc=true")
    stack.cql("GRANT MODIFY ON shop.counts TO connect;")
    eventually(lambda: stack.http("POST", "/crdt/shop/counts/a", {"add": -10}))
    context = stack.http("GET", "/crdt/shop/counts/a")["context"]
    for amount in (2**63 - 1, 5):
        stack.http("POST", "/crdt/shop/counts/a", {"add": amount})
    stack.connect("counts", STATEFUL)
    rows = [{"key": "a", "value": 2**63 - 6}, {"key": "b", "value": 1}]
    await_sql(query, rows[:1])
    # A node refuses an addition that overflows, but not the removal of a negative one.
    stack.http("DELETE", "/crdt/shop/counts/a", context=context)
    await_tasks("counts", 1, "FAILED", '{"key":"0x61"}')
    stack.http("POST", "/crdt/shop/counts/b", {"add": 1})
    stack.connect("counts", {**STATEFUL, "unreadable.rows": "skip"})
    await_sql(query, rows)


def frozen_worker(stack: Stack) -> None:
    step("a worker with transactions freezes under writes, and wakes after its task has moved")

    def compare() -> None:
        require_equal("fenced", stack.views("fenced")["fenced"], stack.tables()["shop.lines"])

    for name in rest("GET", "/connectors"):
        eventually(partial(rest, "DELETE", f"/connectors/{name}"))
    stack.kill("worker")
    stack.start_worker(fences=True)
    stack.connect("lines", {**STATELESS, "name": "fenced", "topic": "fenced", "state.table": "shop.sent"})
    eventually(compare)
    with stack.writing():
        time.sleep(2)
        stack.processes["worker"].send_signal(signal.SIGSTOP)
        time.sleep(2)
    stack.start_worker("successor", REST_PORT + 1, fences=True)
    stack.cql("TRUNCATE shop.lines;" + "".join(statement() for _ in range(500)))
    eventually(compare)
    stack.processes["worker"].send_signal(signal.SIGCONT)
    eventually(lambda: rest("GET", "/health"))
    stack.cql("".join(f"DELETE FROM shop.lines WHERE id = {key};" for key in range(100)))
    eventually(compare)


def check(stack: Stack) -> None:
    stack.cql(SCHEMA)
    with postgres():
        start_sink([*TOPICS, "shop.typed", "precise", "shop.notes", "shop.counts"])
        for scenario in (types, removals, faults, large_rows, unreadable_rows):
            scenario(stack)
        await_tasks("sink", 1)
        frozen_worker(stack)

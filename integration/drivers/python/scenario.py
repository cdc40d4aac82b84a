"""The Python driver (protocol 5, lz4) goes through the scenario of ../README.md."""

import os
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from decimal import Decimal
from itertools import count
from pathlib import Path
from threading import Event, Semaphore
from uuid import UUID

from cassandra import AlreadyExists, ConsistencyLevel, InvalidRequest, Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
from cassandra.metadata import Murmur3Token
from cassandra.policies import DCAwareRoundRobinPolicy, TokenAwarePolicy
from cassandra.protocol import SyntaxException
from cassandra.query import BatchStatement, BatchType, SimpleStatement
from cassandra.util import Date, Duration, Time

VALUES = {
    "a_ascii": "plain",
    "a_bigint": -9_000_000_000,
    "a_blob": b"\x00\xff",
    "a_boolean": True,
    "a_date": Date("2024-02-29"),
    "a_decimal": Decimal("12.50"),
    "a_double": 0.1,
    "a_duration": Duration(1, 2, 3),
    "a_float": 1.5,
    "a_inet": "10.0.0.1",
    "a_smallint": -300,
    "a_text": "grüße",
    "a_time": Time("01:02:03"),
    "a_timestamp": datetime(2024, 2, 29, 12),
    "a_timeuuid": UUID("50554d6e-29bb-11e5-b345-feff819cdc9f"),
    "a_tinyint": -7,
    "a_uuid": UUID("123e4567-e89b-42d3-a456-426614174000"),
    "a_varint": 2**64,
    "a_list": [3, 1, 3],
    "a_set": {"a", "b"},
    "a_map": {"x": 1, "y": 2},
    "a_tuple": (1, "one"),
    "a_user": ("High St", 12345),
    "a_nested": {"n": [1, 2]},
    "a_vector": [0.5, -2.0],
}


def same(found, expected):
    assert found == expected, f"{found!r}, expected {expected!r}"


def schema(session):
    same(len(session.cluster.metadata.all_hosts()), 3)
    for statement in Path("schema.cql").read_text(encoding="utf-8").split(";\n")[:-1]:
        assert session.execute(statement).response_future.is_schema_agreed
    orders = session.cluster.metadata.keyspaces["shop"].tables["orders"]
    same([(column.name, column.is_reversed) for column in orders.primary_key], [("customer", False), ("item", True)])


def types(session):
    insert = session.prepare(f"INSERT INTO shop.types (id, {', '.join(VALUES)}) VALUES (2{', ?' * len(VALUES)})")
    session.execute(insert, VALUES)
    for id in 1, 2:
        same(session.execute("SELECT * FROM shop.types WHERE id = %s", [id]).one()._asdict(), {"id": id, **VALUES})


def batches_and_pages(session):
    insert = session.prepare("INSERT INTO shop.orders (customer, item, note) VALUES (?, ?, 'new')")
    batch = BatchStatement()
    for item in range(25):
        batch.add(insert, ["ann", item])
    batch.add("INSERT INTO shop.orders (customer, item) VALUES (%s, %s)", ["bob", 1])
    session.execute(batch)
    result = session.execute(SimpleStatement("SELECT item FROM shop.orders WHERE customer = 'ann'", fetch_size=10))
    same(len(result.current_rows), 10)
    same([row.item for row in result], list(reversed(range(25))))
    rare = session.execute("SELECT a FROM placed.events WHERE p = 1 AND kind = 'rare' ALLOW FILTERING")
    same([row.a for row in rare.current_rows], [-1, 600])


def metadata_of_csharp(session):
    """The statements with which the C# driver connects and reads the schema, and what its code demands of their rows."""

    def rows(statement, required):
        found = list(session.execute(statement))
        same([(row, name) for row in found for name in required.split() if getattr(row, name) is None], [])
        return found

    same(len(rows("SELECT * FROM system.local WHERE key='local'", "partitioner release_version schema_version")), 1)
    same(len(rows("SELECT * FROM system.peers_v2", "native_address schema_version")), 2)
    stored = rows("SELECT * FROM system_schema.keyspaces", "durable_writes replication")
    virtual = rows("SELECT * FROM system_virtual_schema.keyspaces", "keyspace_name")
    same(len({row.keyspace_name for row in stored + virtual}), len(stored + virtual))
    options = "bloom_filter_fp_chance caching gc_grace_seconds dclocal_read_repair_chance read_repair_chance flags"
    for keyspace in stored:
        of_keyspace = f"keyspace_name='{keyspace.keyspace_name}'"
        same("class" in keyspace.replication, True)
        rows(f"SELECT * FROM system_schema.types WHERE {of_keyspace}", "field_names field_types")
        for table in rows(f"SELECT * FROM system_schema.tables WHERE {of_keyspace}", options):
            of_table = f"table_name='{table.table_name}' AND {of_keyspace}"
            columns = rows(f"SELECT * FROM system_schema.columns WHERE {of_table}", "type")
            same(("compound" in table.flags, len({row.column_name for row in columns})), (True, len(columns)))


def alter(session):
    select = session.prepare("SELECT * FROM shop.orders WHERE customer = ?")
    same(session.execute(select, ["bob"]).one(), ("bob", 1, None))
    session.execute("ALTER TABLE shop.orders ADD amount int")
    session.execute("UPDATE shop.orders SET amount = 7 WHERE customer = 'bob' AND item = 1")
    for host in session.cluster.metadata.all_hosts():
        same(session.execute(select, ["bob"], host=host).one().amount, 7)


def counters(session):
    add = session.prepare("UPDATE shop.visits SET n = n + ? WHERE page = ?")
    session.execute(add, [5, "home"])
    session.execute(BatchStatement(BatchType.COUNTER).add(add, [-2, "home"]).add(add, [1, "cart"]))
    same(dict(session.execute("SELECT page, n FROM shop.visits")), {"home": 3, "cart": 1})


def errors(session):
    forbidden = [("TRUNCATE placed.owners", Unauthorized)] if "CA" in os.environ else []
    for statement, error in [
        ("SELEC 1", SyntaxException),
        ("SELECT * FROM shop.nothing", InvalidRequest),
        ("CREATE TABLE shop.load (id int PRIMARY KEY)", AlreadyExists),
        *forbidden,
    ]:
        try:
            session.execute(statement)
        except error:
            continue
        raise AssertionError(f"{statement} was not refused")


def owners(session):
    select = session.prepare("SELECT value FROM placed.owners WHERE key = ?")
    for key in range(20):
        result = session.execute(select, [b"k%d" % key])
        same(result.response_future.coordinator_host.address, result.one().value.decode())
    session.execute("CREATE TABLE shop.pairs (a text, b int, PRIMARY KEY ((a, b)))")
    insert = session.prepare("INSERT INTO shop.pairs (a, b) VALUES (?, ?)").bind(["é", -1])
    session.execute(insert)
    same(session.execute("SELECT token(a, b) FROM shop.pairs").one()[0], Murmur3Token.hash_fn(insert.routing_key))


def node_loss(session):
    insert = session.prepare("INSERT INTO shop.load (id) VALUES (?)")
    insert.is_idempotent = True
    ids, acknowledged, stop = count(), Semaphore(0), Event()

    def write():
        while not stop.is_set():
            session.execute(insert, [next(ids)])
            acknowledged.release()

    with ThreadPoolExecutor(8) as pool:
        writers = [pool.submit(write) for _ in range(8)]
        is_running = all(acknowledged.acquire(timeout=30) for _ in range(200))
        subprocess.run(os.environ["KILL_NODE"], shell=True, check=True)
        while acknowledged.acquire(blocking=False):
            pass
        is_running &= all(acknowledged.acquire(timeout=30) for _ in range(200))
        stop.set()
    for writer in writers:
        writer.result()
    assert is_running, "the writes stalled"
    same(session.execute("SELECT count(*) FROM shop.load").one().count, next(ids))


def security():
    if "CA" not in os.environ:
        return {}
    context = ssl.create_default_context(cafile=os.environ["CA"])
    return {"ssl_context": context, "auth_provider": PlainTextAuthProvider(os.environ["ROLE"], os.environ["PASSWORD"])}


def framings():
    text = "kula " * 60_000
    for version, compression in (4, False), (4, "lz4"), (4, "snappy"), (5, False), (5, "lz4"):
        options = {"protocol_version": version, "compression": compression, "control_connection_timeout": 30}
        with Cluster([os.environ["CONTACT"]], connect_timeout=30, **options, **security()) as cluster:
            same(cluster.connect().execute("SELECT (text) %s AS t FROM system.local", [text], timeout=30).one().t, text)


def main():
    framings()
    profile = ExecutionProfile(
        load_balancing_policy=TokenAwarePolicy(DCAwareRoundRobinPolicy("dc1")),
        consistency_level=ConsistencyLevel.QUORUM,
        request_timeout=30,
    )
    options = {"execution_profiles": {EXEC_PROFILE_DEFAULT: profile}, "control_connection_timeout": 30, **security()}
    with Cluster([os.environ["CONTACT"]], connect_timeout=30, **options) as cluster:
        session = cluster.connect(wait_for_all_pools=True)
        same(cluster.protocol_version, 5)
        for step in schema, types, batches_and_pages, metadata_of_csharp, alter, counters, errors, owners, node_loss:
            step(session)
            print("ok", step.__name__, flush=True)


main()

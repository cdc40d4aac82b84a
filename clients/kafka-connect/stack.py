"""The broker, the worker and the cluster of check.py, and the writes that it makes."""

from __future__ import annotations

import base64
import json
import os
import random
import shutil
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

TARGET = Path(__file__).resolve().parent / "target"
KULA = os.environ.get("KULA_BINARY", "kula")
NODES = [f"127.66.0.{number}" for number in (1, 2, 3)]
HOST = "127.66.0.10"
REST_PORT = 8083
PASSWORD = "only-for-this-check"
AUTHORIZATION = f"Bearer {PASSWORD}"
PATIENCE_SECONDS = 90
JAVA = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
LOGIN = (
    "org.apache.kafka.common.security.plain.PlainLoginModule required"
    f' username="check" password="{PASSWORD}" user_check="{PASSWORD}";'
)
CLIENT = {
    "bootstrap.servers": f"{HOST}:9092",
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.jaas.config": LOGIN,
    "enable.metrics.push": "false",
}
SCHEMA = """
CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
CREATE TYPE shop.place (city text, zip int);
CREATE TABLE shop.orders (id int PRIMARY KEY, note text, tags set<text>) WITH cdc = true;
CREATE TABLE shop.lines (id int, n int, note text, owner text STATIC, PRIMARY KEY (id, n))
    WITH CLUSTERING ORDER BY (n DESC) AND cdc = true;
CREATE TABLE shop.kinds (id uuid PRIMARY KEY, b blob, t timestamp, d date, clock time, price decimal, big bigint,
    f float, m map<int, text>, p frozen<place>, pair tuple<int, text>, v vector<float, 2>) WITH cdc = true;
CREATE TABLE shop.no_cdc (id int PRIMARY KEY);
"""


def require(holds: object, otherwise: object) -> None:
    if not holds:
        raise AssertionError(otherwise)


def eventually(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            check()
            return
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def run(command: list[str], stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, encoding="utf-8", timeout=120)
    require(done.returncode == 0, done.stderr[-3000:])
    return done.stdout


def step(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


class Stack:
    """The processes under test, with their files in one directory."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.certs = work / "cluster" / "certs"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.classpath = f"{TARGET / 'test-classes'}:" + (TARGET / "kafka.classpath").read_text().strip()

    def cluster(self, *arguments: str) -> None:
        run([KULA, "cluster", "--dir", str(self.work / "cluster"), *arguments])

    def kula(self, *arguments: str, stdin: str = "") -> str:
        return run([KULA, "--at", f"https://{NODES[0]}:7080", "--certs", str(self.certs), *arguments], stdin)

    def cql(self, statements: str) -> list[dict[str, Any]]:
        out = self.kula("cql", "--output", "json", "-f", "-", stdin=statements)
        return [json.loads(line) for line in out.splitlines() if line.startswith("{")]

    def http(self, method: str, path: str, body: object = None, context: str = "") -> Any:
        login = base64.b64encode(f"connect:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json", "Kula-Consistency": "all"}
        headers |= {"Kula-Context": context} if context else {}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{NODES[0]}:7080{path}", data, headers, method=method)
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.certs / "ca.crt"))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=60) as response:
            return json.loads(response.read() or "null")

    def file(self, name: str, settings: dict[str, str]) -> str:
        (self.work / name).write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return str(self.work / name)

    def java(self, *arguments: str) -> list[str]:
        return [*JAVA, "-Dorg.slf4j.simpleLogger.showDateTime", "-cp", self.classpath, *arguments]

    def spawn(self, name: str, *arguments: str) -> None:
        with open(self.work / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(self.java(*arguments), stdout=log, stderr=log, cwd=self.work)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def start_broker(self) -> None:
        settings = {
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.voters": f"1@{HOST}:9093",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "BROKER",
            "listeners": f"BROKER://{HOST}:9092,CONTROLLER://{HOST}:9093",
            "listener.security.protocol.map": "BROKER:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.broker.plain.sasl.jaas.config": LOGIN,
            "listener.name.controller.plain.sasl.jaas.config": LOGIN,
            "log.dirs": str(self.work / "kafka"),
            "auto.create.topics.enable": "false",
            "offsets.topic.replication.factor": "1",
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "transaction.state.log.num.partitions": "1",
            "group.min.session.timeout.ms": "1000",
            "group.initial.rebalance.delay.ms": "0",
            "log.cleaner.dedupe.buffer.size": str(8 << 20),
            "log.cleaner.backoff.ms": "1000",
        }
        file = self.file("broker.properties", settings)
        run(self.java("kafka.tools.StorageTool", "format", "-t", "a3VsYS1jaGVjay1rYWZrYQ", "-c", file))
        self.spawn("broker", "kafka.Kafka", file)

    def start_worker(self, name: str = "worker", port: int = REST_PORT, fences: bool = False) -> None:
        plugins = self.work / "plugins"
        if not plugins.exists():
            shutil.copytree(TARGET / "sink", plugins / "sink")
            shutil.copy(TARGET / "kula-kafka-connect.jar", plugins)
        settings = {
            "group.id": "connect",
            "listeners": f"http://{HOST}:{port}",
            "exactly.once.source.support": "enabled" if fences else "disabled",
            # A new worker waits for the open transactions of a frozen one.
            "producer.transaction.timeout.ms": "20000",
            "rest.extension.classes": "kula.connect.RestLogin",
            "check.authorization": AUTHORIZATION,
            "plugin.path": str(plugins),
            "plugin.discovery": "service_load",
            "offset.flush.interval.ms": "2000",
            "offset.storage.partitions": "1",
            "status.storage.partitions": "1",
            "session.timeout.ms": "6000",
            "heartbeat.interval.ms": "1000",
            "scheduled.rebalance.max.delay.ms": "0",
        }
        for prefix in ("", "producer.", "consumer.", "admin."):
            settings.update({prefix + key: value for key, value in CLIENT.items()})
        for part in ("key", "value"):
            settings[f"{part}.converter"] = "org.apache.kafka.connect.json.JsonConverter"
            settings[f"{part}.converter.schemas.enable"] = "false"
        for store in ("config", "offset", "status"):
            settings[f"{store}.storage.topic"] = f"connect-{store}"
            settings[f"{store}.storage.replication.factor"] = "1"
        main = "org.apache.kafka.connect.cli.ConnectDistributed"
        self.spawn(name, main, self.file(f"{name}.conf", settings))
        eventually(lambda: rest("GET", "/health", port=port))

    def config(self, table: str, settings: dict[str, str]) -> dict[str, str]:
        return {
            "name": table,
            "connector.class": "kula.connect.KulaSourceConnector",
            # The node that will be killed comes first, so that feeds are open at it.
            "kula.urls": ",".join(f"https://{node}:7080" for node in NODES[1:] + NODES[:1]),
            "kula.table": f"shop.{table}",
            "kula.ca.file": str(self.certs / "ca.crt"),
            "kula.user": "connect",
            "kula.password": PASSWORD,
            "heartbeat.interval.ms": "1000",
            "topic.creation.default.replication.factor": "1",
            "topic.creation.default.partitions": "3",
            "topic.creation.default.cleanup.policy": "compact",
            "topic.creation.default.segment.ms": "3000",
            "topic.creation.default.min.cleanable.dirty.ratio": "0.01",
            **settings,
        }

    def connect(self, table: str, settings: dict[str, str]) -> None:
        name = settings.get("name", table)
        eventually(lambda: rest("PUT", f"/connectors/{name}/config", self.config(table, settings)))

    def views(self, *topics: str) -> dict[str, list[dict[str, Any]]]:
        """The rows of each topic: the last record of each key, less what range deletes and truncates remove."""
        client = self.file("client.properties", CLIENT)
        dump = run(self.java("kula.connect.DumpTopic", client, *topics))
        compacted: dict[tuple[str, int], dict[str, Any]] = {}
        for topic, partition, key, value in map(json.loads, dump.splitlines()):
            records = compacted.setdefault((topic, partition), {})
            records.pop(json.dumps(key), None)
            if value is not None:
                records[json.dumps(key)] = value
        views: dict[str, list[dict[str, Any]]] = {topic: [] for topic in topics}
        for (topic, _), records in compacted.items():
            kept: list[dict[str, Any]] = []
            for record in records.values():
                if record["op"] in ("t", "rt"):
                    kept = [row for row in kept if not removes(record, row)]
                else:
                    require(record["after"], f"no tombstone follows {record}")
                    kept.append(record)
            views[topic] += [record["after"] for record in kept]
        return views

    def tables(self) -> dict[str, list[dict[str, Any]]]:
        """The rows that each topic should have."""
        statics = self.cql("SELECT DISTINCT id, owner FROM shop.lines;")
        return {
            "shop.orders": self.cql("SELECT * FROM shop.orders;"),
            "shop.lines": [row for row in self.cql("SELECT id, n, note FROM shop.lines;") if row["n"] is not None],
            "shop.lines.static": [row for row in statics if row["owner"] is not None],
        }

    def compare(self) -> None:
        tables = self.tables()
        for topic, rows in self.views(*tables).items():
            require_equal(topic, rows, tables[topic])
        step("  equal: " + ", ".join(f"{len(rows)} rows of {topic}" for topic, rows in tables.items()))

    @contextmanager
    def writing(self) -> Iterator[None]:
        done = Event()

        def write() -> None:
            while not done.wait(0.1):
                eventually(lambda: self.cql("".join(statement() for _ in range(40))))

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                done.set()
            writer.result()


def removes(removal: dict[str, Any], row: dict[str, Any]) -> bool:
    if removal["op"] == "t":
        return bool(row["source"]["token_range"] == removal["source"]["token_range"])
    start, end, position = removal["range"]["from"], removal["range"]["to"], row["source"]["position"]
    is_within = (not start or start["position"] <= position) and (not end or position < end["position"])
    return bool(row["after"]["id"] == removal["before"]["id"] and is_within)


def canonical(rows: list[dict[str, Any]]) -> list[str]:
    return sorted(json.dumps({k: v for k, v in row.items() if v is not None}, sort_keys=True) for row in rows)


def require_equal(copy: str, rows: list[dict[str, Any]], table: list[dict[str, Any]]) -> None:
    shown, wanted = Counter(canonical(rows)), Counter(canonical(table))
    require(wanted and shown == wanted, f"{copy} has {list(shown - wanted)[:5]} and lacks {list(wanted - shown)[:5]}")


def statement() -> str:
    """Keys are so many that a lost change is seldom hidden by a later one."""
    order, line, n = random.randrange(5000), random.randrange(200), random.randrange(10)
    note = f"é{random.getrandbits(32)}"
    weighted = {
        f"INSERT INTO shop.orders (id, note) VALUES ({order}, '{note}');": 6,
        f"UPDATE shop.orders SET tags = tags + {{'t{n}'}} WHERE id = {order};": 2,
        f"DELETE FROM shop.orders WHERE id = {order};": 4,
        f"INSERT INTO shop.lines (id, n, note) VALUES ({line}, {n}, '{note}');": 10,
        f"UPDATE shop.lines SET owner = '{note}' WHERE id = {line};": 1,
        f"DELETE FROM shop.lines WHERE id = {line} AND n = {n};": 1,
        f"DELETE FROM shop.lines WHERE id = {line} AND n > {n} AND n <= {n + 3};": 1,
        f"DELETE FROM shop.lines USING TIMESTAMP 1 WHERE id = {line} AND n < {n};": 0.5,
        f"DELETE FROM shop.lines WHERE id = {line};": 0.3,
    }
    return random.choices(list(weighted), list(weighted.values()))[0] + "\n"


def rest(method: str, path: str, body: object = None, port: int = REST_PORT) -> Any:
    headers = {"Content-Type": "application/json", "Authorization": AUTHORIZATION}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{HOST}:{port}{path}", data, headers, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return json.loads(response.read() or "null")
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{method} {path}: {error.code} {error.read().decode()}") from None


def await_tasks(name: str, count: int, state: str = "RUNNING", trace: str = "") -> None:
    def check() -> None:
        tasks = rest("GET", f"/connectors/{name}/status")["tasks"]
        require(len(tasks) == count, tasks)
        require(all(task["state"] == state and trace in task.get("trace", "") for task in tasks), tasks)

    eventually(check)


def stop(name: str) -> None:
    eventually(lambda: rest("PUT", f"/connectors/{name}/stop"))
    await_tasks(name, 0)


def cursors(name: str) -> set[str]:
    return {entry["offset"].get("cursor") for entry in rest("GET", f"/connectors/{name}/offsets")["offsets"]}

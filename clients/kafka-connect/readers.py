"""Debezium's consumers for check.py: Flink SQL, and the JDBC sink with PostgreSQL."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from stack import CLIENT, HOST, JAVA, PASSWORD, TARGET, eventually, require, rest, run

PORT = 15432
WITH_SCHEMAS = {
    f"{part}.converter{setting}": value
    for part in ("key", "value")
    for setting, value in (("", "org.apache.kafka.connect.json.JsonConverter"), (".schemas.enable", "true"))
}


class FlinkTable(NamedTuple):
    columns: dict[str, str]
    key: str
    has_schemas: bool = True


def flink(work: Path, topics: dict[str, FlinkTable], by_key: bool) -> dict[str, list[dict[str, Any]]]:
    """The tables that Flink makes of whole topics. Unless by_key, each record must retract exactly the last row."""
    statements = []
    for topic, table in topics.items():
        options = {
            "connector": "kafka",
            "topic": topic,
            "scan.startup.mode": "earliest-offset",
            "scan.bounded.mode": "latest-offset",
            "format": "debezium-json",
            "debezium-json.schema-include": str(table.has_schemas),
            "debezium-json.timestamp-format.standard": "ISO-8601",
            **{f"properties.{key}": value for key, value in CLIENT.items()},
        }
        columns = [f"`{name}` {kind}" for name, kind in table.columns.items()]
        columns += [f"PRIMARY KEY ({table.key}) NOT ENFORCED"] if by_key else []
        settings = ", ".join(f"'{key}' = '{value}'" for key, value in options.items())
        members = ", ".join(f"'{name}' VALUE `{name}`" for name in table.columns)
        statements += [
            f"CREATE TABLE `{topic}` ({', '.join(columns)}) WITH ({settings})",
            f"CREATE TABLE `out {topic}` (line STRING) WITH ('connector' = 'print', 'print-identifier' = '{topic}')",
            f"INSERT INTO `out {topic}` SELECT JSON_OBJECT({members}) FROM `{topic}`",
        ]
    listeners = ["rest.bind-address", "rest.address", "jobmanager.bind-host", "jobmanager.rpc.address"]
    command = [*JAVA, "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8", f"-Djava.io.tmpdir={work}"]
    command += ["-cp", f"{TARGET}/flink/*", str(TARGET.parent / "consumers" / "flink" / "RunSql.java")]
    command += [f"{name}=127.0.0.1" for name in (*listeners, "taskmanager.bind-host", "taskmanager.host")]
    command += ["web.submit.enable=false", "parallelism.default=2", "table.local-time-zone=UTC"]
    out = run([*command, f"table.exec.source.cdc-events-duplicate={by_key}"], "\n".join(statements))
    rows: dict[str, Counter[str]] = {topic: Counter() for topic in topics}
    for topic, sign, row in re.findall(r"^([\w.]+):\d> ([+-])[IUD]\[(.*)\]$", out, re.MULTILINE):
        rows[topic][row] += 1 if sign == "+" else -1
        require(rows[topic][row] >= 0, f"{topic} retracts {row}, which it does not have")
    return {topic: [json.loads(row) for row in counts.elements()] for topic, counts in rows.items()}


def postgres_program(name: str) -> str:
    """Debian keeps the server's programs off the PATH."""
    found = shutil.which(name) or max(map(str, Path("/usr/lib/postgresql").glob(f"*/bin/{name}")), default="")
    require(found, f"{name} is missing; install PostgreSQL's server")
    return found


@contextmanager
def postgres() -> Iterator[None]:
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(prefix="kula-postgres-") as home:

        def call(name: str, *arguments: str) -> None:
            command = [postgres_program(name), "-D", "data", *arguments]
            subprocess.run(command, user=user, cwd=home, check=True, stdout=subprocess.DEVNULL)

        Path(home, "password").write_text(PASSWORD)
        if user:
            shutil.chown(home, user)
        call("initdb", "-U", "sink", "--pwfile=password", "-A", "scram-sha-256", "-E", "UTF8", "--no-locale", "-N")
        call("pg_ctl", "-l", "log", "-o", f"-h {HOST} -p {PORT} -k '' -F -c timezone=UTC", "start")
        try:
            yield
        finally:
            call("pg_ctl", "-m", "immediate", "stop")


def sql(query: str) -> list[dict[str, Any]]:
    url = f"postgresql://sink:{PASSWORD}@{HOST}:{PORT}/postgres?client_encoding=UTF8"
    out = run([postgres_program("psql"), "-XAt", "-c", f"SELECT to_jsonb(found) FROM ({query}) found", url])
    return [json.loads(line) for line in out.splitlines()]


def start_sink(topics: list[str]) -> None:
    config = {
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "topics": ",".join(topics),
        "connection.url": f"jdbc:postgresql://{HOST}:{PORT}/postgres",
        "connection.username": "sink",
        "connection.password": PASSWORD,
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "delete.enabled": "true",
        "truncate.enabled": "true",
        "schema.evolution": "basic",
        "consumer.override.metadata.max.age.ms": "1000",
        "consumer.override.session.timeout.ms": "10000",
        **WITH_SCHEMAS,
    }
    eventually(lambda: rest("PUT", "/connectors/sink/config", config))

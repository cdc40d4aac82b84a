"""The example mirror, through every event of the form `rows`."""

import json
import runpy
import sqlite3
from contextlib import closing
from pathlib import Path

import kula
import pytest

Mirror = runpy.run_path(str(Path(__file__).parents[1] / "examples/mirror.py"))["Mirror"]

CREATE = (
    "CREATE TABLE $t (id int, day int, city text static, note text, PRIMARY KEY (id, day)) "
    "WITH CLUSTERING ORDER BY (day DESC) AND cdc = true"
)


def insert(key, day):
    return f"INSERT INTO $t (id, day, note) VALUES ({key}, {day}, 'n')"


@pytest.fixture
def path(tmp_path):
    return tmp_path / "mirror.db"


def stored(path, query="SELECT data FROM live_rows ORDER BY key, position"):
    with closing(sqlite3.connect(path)) as db:
        return [json.loads(data) for (data,) in db.execute(query)]


@pytest.fixture
def mirrored(kula_node, table, path):
    """Runs a new mirror on the test's file until it has caught up, and returns the rows."""

    def run():
        mirror = Mirror(path)
        with closing(mirror.db):
            mirror.follow(kula.Kula(kula_node.url), table, once=True)
        return stored(path)

    return run


def keys(rows):
    return [(row["id"], row["day"]) for row in rows]


def test_rows_ranges_partitions_and_static_columns(cql, mirrored, path):
    statics = "SELECT data FROM live_statics"
    cql(CREATE, *(insert(1, day) for day in range(6)), insert(2, 0), "UPDATE $t SET city = 'Oslo' WHERE id = 2")
    assert keys(mirrored()) == [(1, 5), (1, 4), (1, 3), (1, 2), (1, 1), (1, 0), (2, 0)]
    assert stored(path, statics) == [{"id": 2, "city": "Oslo"}]
    cql(
        "DELETE FROM $t WHERE id = 1 AND day > 1 AND day <= 3",
        "DELETE FROM $t USING TIMESTAMP 1 WHERE id = 1 AND day >= 4",
        "DELETE FROM $t WHERE id = 1 AND day = 0",
        "DELETE FROM $t WHERE id = 2",
    )
    assert keys(mirrored()) == [(1, 5), (1, 4), (1, 1)]
    assert stored(path, statics) == []
    cql("TRUNCATE $t", insert(3, 0))
    assert keys(mirrored()) == [(3, 0)]


def test_a_column_that_is_dropped_and_added_again_loses_its_values(cql, mirrored):
    cql(CREATE, insert(1, 0))
    assert mirrored() == [{"id": 1, "day": 0, "note": "n"}]
    cql("ALTER TABLE $t DROP note", "ALTER TABLE $t ADD note text", insert(2, 0))
    assert mirrored() == [{"id": 1, "day": 0}, {"id": 2, "day": 0, "note": "n"}]


def test_a_renamed_key_column_keeps_its_values(cql, mirrored):
    cql(CREATE, insert(1, 0), insert(1, 1))
    mirrored()
    cql("ALTER TABLE $t RENAME id TO shop", "DELETE FROM $t WHERE shop = 1 AND day = 1")
    assert mirrored() == [{"shop": 1, "day": 0, "note": "n"}]


def test_a_gap_leads_to_a_new_snapshot(cql, mirrored, capsys):
    cql(CREATE, insert(1, 0), insert(2, 0))
    mirrored()
    cql("ALTER TABLE $t WITH cdc = false", "DELETE FROM $t WHERE id = 1", "ALTER TABLE $t WITH cdc = true")
    assert keys(mirrored()) == [(2, 0)]
    assert "K0431" in capsys.readouterr().err


def test_a_bucket(cli, kula_node, table, mirrored):
    cli("table", "create", table, "--option", "cdc=true")
    client = kula.Kula(kula_node.url, table=table)
    client.put("a", b"\x01")
    client.put("b", b"\x02")
    assert [row["value"] for row in mirrored()] == ["0x01", "0x02"]
    client.delete("a")
    assert [row["value"] for row in mirrored()] == ["0x02"]


SCHEMA = {"op": "schema", "columns": [{"name": "id", "kind": "partition_key"}]}
MARK = {"op": "mark", "cursor": "c", "complete_until": None}


def upsert(key, **members):
    return {"op": "upsert", "key": {"id": key}, "row": {"id": key}, **members}


@pytest.mark.parametrize(
    "events, left",
    [
        ([upsert(2)], [1]),
        ([upsert(2), {"op": "novel"}, SCHEMA, MARK], [1, 2]),
        ([{"op": "replace", "key": {"id": 1}}, SCHEMA, MARK], [1]),
        ([upsert(1, expires="2020-01-01T00:00:00Z"), upsert(2, expires="2999-01-01T00:00:00Z"), MARK], [2]),
        ([{"op": "drop"}], []),
    ],
    ids=["no mark", "a mark", "half a replacement", "expiry", "drop"],
)
def test_what_a_reader_sees(path, events, left):
    mirror = Mirror(path)
    with closing(mirror.db):
        for event in [SCHEMA, upsert(1), MARK, *events]:
            mirror.apply(event)
        assert [row["id"] for row in stored(path)] == left

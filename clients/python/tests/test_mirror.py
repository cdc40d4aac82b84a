"""The example mirror, through every event of the form `rows`."""

import json
import random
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


def stored_in(path, days):
    """The rows and static columns that the views will show after some days."""
    with closing(sqlite3.connect(path)) as db:
        [(now,)] = db.execute("SELECT julianday()")
        db.create_function("julianday", 0, lambda: now + days)
        rows = db.execute("SELECT data FROM live_rows UNION ALL SELECT data FROM live_statics")
        return sorted(json.dumps(json.loads(data), sort_keys=True) for (data,) in rows)


def test_the_views_show_at_any_later_time_what_the_writes_leave_that_have_not_expired(cql, mirrored, path):
    cql(
        "CREATE TYPE $t_u (a int, b int, c int)",
        "CREATE TABLE $t (id int, day int, s set<int>, m map<text, int>, l list<int>, u $t_u, v int, "
        "t set<text> static, PRIMARY KEY (id, day)) WITH cdc = true AND default_time_to_live = 172800",
    )
    changes = ["s = s + {10}", "s = s + {9}", "m['x\"'] = 1", "m['a'] = 2", "l = l + [4]", "l = l + [4]"]
    changes += ["s = s + {-1}", "l = [5] + l", "u.a = 1", "u.c = 3", "v = 1", "t = t + {'a'}", "t = t + {'b'}"]
    forms = [f"UPDATE $t $ttl SET {it} WHERE id = $id" + ("" if it[0] == "t" else " AND day = 0") for it in changes]
    forms.append("INSERT INTO $t (id, day) VALUES ($id, 0) $ttl")
    draw, writes = random.Random(1), []
    ttls = {1: "USING TTL 86400", 2: "", 3: "USING TTL 259200", 9: "USING TTL 0"}
    for key in range(1, 15):
        for form in draw.sample(forms, key):
            days = draw.choice(list(ttls))
            writes.append((days, form.replace("$id", str(key)).replace("$ttl", ttls[days])))
    cql(*(write for _, write in writes))
    mirrored()
    foreseen = {days: stored_in(path, days) for days in (0.5, 1.5, 2.5, 3.5)}
    for days, rows in foreseen.items():
        cql("TRUNCATE $t", *(write for life, write in writes if life > days))
        mirrored()
        whole = stored(path, "SELECT data FROM rows UNION ALL SELECT data FROM statics")
        assert rows == sorted(json.dumps(row, sort_keys=True) for row in whole)


def test_an_older_sibling_shows_once_the_newer_one_has_expired(cli, kula_node, table, mirrored, path):
    cli("table", "create", table, "--causal", "--option", "cdc=true")
    client = kula.Kula(kula_node.url, table=table)
    client.put("a", b"\x01", ttl=172800)
    client.put("a", b"\x02", ttl=86400)
    mirrored()
    shown = [[json.loads(row)["value"] for row in stored_in(path, days)] for days in (0.5, 1.5, 2.5)]
    assert shown == [["0x02"], ["0x01"], []]


def test_a_row_ends_with_the_dropped_column_that_kept_it_alive(cql, mirrored):
    cql(CREATE, insert(1, 0), "UPDATE $t SET note = 'n' WHERE id = 2 AND day = 0")
    mirrored()
    cql("ALTER TABLE $t DROP note")
    assert keys(mirrored()) == [(1, 0)]


def test_renamed_fields_leave_the_file_equal_to_a_new_one(cql, mirrored, path):
    cql(
        "CREATE TYPE $t_u (a int, b text)",
        "CREATE TABLE $t (id frozen<$t_u>, day tuple<int, frozen<$t_u>>, u $t_u static, "
        "m map<frozen<$t_u>, frozen<list<$t_u>>>, PRIMARY KEY (id, day)) WITH cdc = true",
    )
    for value in ("{a: 1}", "{a: -2, b: 'a: ''}'}"):
        cql(
            f"INSERT INTO $t (id, day, u, m) VALUES ({value}, (1, {value}), {value}, {{{value}: [{value}]}})",
            f"UPDATE $t USING TTL 86400 SET u.a = 7, m[{{a: 7}}] = [] WHERE id = {value} AND day = (1, {value})",
        )
    mirrored()
    cql("ALTER TYPE $t_u RENAME a TO z", "ALTER TYPE $t_u RENAME b TO a", "DELETE FROM $t WHERE id = {z: 1}")
    assert len(mirrored()) == 1
    followed = stored_in(path, 0), stored_in(path, 2)
    path.unlink()
    mirrored()
    assert followed == (stored_in(path, 0), stored_in(path, 2))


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

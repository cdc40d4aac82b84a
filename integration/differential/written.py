"""Each value comes back as it was written, in each place in which it can stand."""

from __future__ import annotations

from collections.abc import Iterator

from topic import Topic, Trial

# Values whose bytes an ordered form could lose.
VALUES = {
    "decimal": ["100", "19.90", "-0.00", "10e2", "1e-3"],
    "float": ["-0.0", "NaN"],
    "double": ["-0.0", "-Infinity"],
    "varint": ["-256"],
    "boolean": ["true"],
    "inet": ["'::1'"],
    "blob": ["0x0000"],
    "text": ["'á'"],
    "ascii": ["'a '"],
    "timestamp": ["-1"],
    "date": ["'1582-10-04'"],
    "time": ["0"],
    "uuid": ["00000001-29bb-11e5-b345-feff819cdc9f"],
    "timeuuid": ["ffffffff-0000-11e0-8000-000000000001"],
    "tinyint": ["-128"],
    "smallint": ["-1"],
    "int": ["0"],
    "bigint": ["-1"],
    "frozen<list<decimal>>": ["[10, 0.10]"],
    "frozen<set<decimal>>": ["{1.50, 20}"],
    "frozen<map<decimal, decimal>>": ["{1.0: 2.00}"],
    "frozen<tuple<decimal, int>>": ["(1.10, null)"],
    "frozen<tuple<int, decimal>>": ["(null, 300)"],
}
# `#` stands for a type, `§` for its number, and `@` for a value.
DEFINITIONS = (
    "CREATE TYPE w§ (x #)",
    "CREATE TABLE w§ (k #, c #, d #, v #, l list<#>, s set<#>, m map<#, #>, u w§, e tuple<#>, PRIMARY KEY (k, c, d))"
    " WITH CLUSTERING ORDER BY (c ASC, d DESC)",
    "CREATE TABLE z§ (k int, c frozen<w§>, v # static, s set<#> static, m map<#, int> static, PRIMARY KEY (k, c))",
    "CREATE TABLE n§ (k int, c #, n counter, PRIMARY KEY (k, c))",
)
VIEW = (
    "CREATE MATERIALIZED VIEW w§_{} AS SELECT * FROM w§"
    " WHERE k IS NOT NULL AND c IS NOT NULL AND d IS NOT NULL AND v IS NOT NULL PRIMARY KEY ({})"
)
VIEW_KEYS = {"cell": "k, v, d, c", "by_cell": "v, k, c, d", "by_row": "c, v, k, d"}
INSERT = "INSERT INTO w§ (k, c, d, v, l, s, m, u, e) VALUES (@, @, @, @, [@], {@}, {@: @}, {x: @}, (@))"
WRITES = (
    INSERT,
    "UPDATE w§ SET v = @, s = s + {@}, m[@] = @ WHERE k = @ AND c = @ AND d = @",
    f"{INSERT} IF NOT EXISTS",
    f"BEGIN BATCH {INSERT} APPLY BATCH",
)
READS = (
    "SELECT * FROM w§",
    "SELECT c, d, s[@], m[@..], map_keys(m), to_json(s) FROM w§ WHERE k = @ AND c = @",
    "SELECT max(c), min(d) FROM w§ GROUP BY k, c",
    "SELECT c, s FROM w§ WHERE s CONTAINS @ AND d = @ ALLOW FILTERING",
    f"{INSERT} IF NOT EXISTS",
    *(f"SELECT * FROM w§_{name} WHERE {key[0]} = @" for name, key in VIEW_KEYS.items()),
)
OTHERS = (
    ("INSERT INTO z§ (k, c, v, s, m) VALUES (1, {x: @}, @, {@}, {@: 1})", "SELECT * FROM z§"),
    ("UPDATE n§ SET n = n + 1 WHERE k = 1 AND c = @", "SELECT * FROM n§"),
)


class Written(Topic):
    @staticmethod
    def trials() -> Iterator[Trial]:
        views = [VIEW.format(name, key) for name, key in VIEW_KEYS.items()]
        rows = [(write, *READS, "DELETE FROM w§ WHERE k = @") for write in WRITES]
        for number, (kind, values) in enumerate(VALUES.items()):
            trials = [("", (*DEFINITIONS, *views)), *((value, trial) for value in values for trial in (*rows, *OTHERS))]
            for value, trial in trials:
                yield tuple(text.replace("#", kind).replace("§", str(number)).replace("@", value) for text in trial)

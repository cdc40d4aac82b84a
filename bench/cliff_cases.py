"""The requests that bench/cliffs crosses with data that they do not name.

A request is a statement of CQL, or a method of HTTP with a path and a body. `{t}` stands for the table, and `?` for a
negative number that is new each time.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

KEYSPACE = "kula_load"
COLUMNS = "k int, c int, s int STATIC, sm map<int, text> STATIC, v int, m map<int, text>, PRIMARY KEY (k, c)"
ROW = "k = 1 AND c = 0"
GROWTH = 100
PLACES = ["memtable", "disk", "both"]
IN_VALUES = ", ".join(map(str, range(1, 2000, 2)))
# The prefixes of a statement that is only prepared, of one at the level SERIAL, and the request for a flush.
PREPARE, SERIAL, FLUSH = "PREPARE ", "SERIAL ", "FLUSH"


@dataclass
class Beside:
    """Something that can be large."""

    small: int
    # The requests that add the item with this number.
    item: Callable[[int], list[str]]
    is_stored: bool = True
    # A limit of the product that lies below a hundred times `small`.
    most: int | None = None
    # Whether the size is the number of open requests.
    is_concurrency: bool = False

    def sizes(self) -> list[int]:
        return [self.small, self.most or self.small * GROWTH]


@dataclass
class Shape:
    """A kind of table. Its reads come first, because a write brings its row back into the memtable."""

    create: list[str]
    besides: dict[str, Beside]
    # The requests of a statement take turns.
    statements: dict[str, list[str]]


def element(column: str, where: str, n: int) -> str:
    return f"UPDATE {{t}} SET {column}[{n}] = 'an element' WHERE {where}"


def row(n: int) -> str:
    return f"INSERT INTO {{t}} (k, c, v) VALUES (1, {2 * n}, 1)"


def index(n: int) -> list[str]:
    return [f"ALTER TABLE {{t}} ADD i{n} int", f"CREATE INDEX ON {{t}} (i{n})"]


def of_kind(kind: str) -> str:
    return f'POST /v1/keyspaces/{KEYSPACE}/tables {{"name": "{{name}}", "kind": "{kind}"}}'


OPEN_REQUESTS = Beside(4, lambda _: [], is_stored=False, is_concurrency=True)
KV, TYPED = f"/kv/{KEYSPACE}/{{name}}", f"/crdt/{KEYSPACE}/{{name}}"
READ, WRITE = f"SELECT v FROM {{t}} WHERE {ROW}", f"UPDATE {{t}} SET v = ? WHERE {ROW}"

ROWS = Shape(
    [f"CREATE TABLE {{t}} ({COLUMNS})", "INSERT INTO {t} (k, c, s, v) VALUES (1, 0, 1, 1)"],
    {
        "elements": Beside(200, lambda n: [element("m", ROW, n)]),
        "deleted elements": Beside(200, lambda n: [element("m", ROW, n), f"DELETE m[{n}] FROM {{t}} WHERE {ROW}"]),
        "replaced elements": Beside(200, lambda n: [f"UPDATE {{t}} SET m = {{{n}: 'an element'}} WHERE {ROW}"]),
        "static elements": Beside(200, lambda n: [element("sm", "k = 1", n)]),
        "rows": Beside(200, lambda n: [row(n + 1000)]),
        "deleted rows": Beside(200, lambda n: [row(n + 1000), f"DELETE FROM {{t}} WHERE k = 1 AND c = {2 * n + 2000}"]),
        "deleted ranges": Beside(
            200, lambda n: [f"DELETE FROM {{t}} WHERE k = 1 AND c >= {2 * n + 2000} AND c < {2 * n + 2001}"]
        ),
        "deleted partitions": Beside(200, lambda n: [f"DELETE FROM {{t}} WHERE k = {n + 1}"]),
        "columns": Beside(10, lambda n: [f"ALTER TABLE {{t}} ADD c{n} int", f"UPDATE {{t}} SET c{n} = 1 WHERE {ROW}"]),
        "versions in SSTables": Beside(1, lambda n: [WRITE.replace("?", str(n)), FLUSH], is_stored=False),
        "open requests": OPEN_REQUESTS,
        "tables": Beside(4, lambda n: [f"CREATE TABLE {{t}}_{n} (k int PRIMARY KEY, a int, b text)"], is_stored=False),
        "indexes": Beside(1, index, is_stored=False, most=64),
        "roles": Beside(4, lambda n: [f"CREATE ROLE {{name}}_{n}"], is_stored=False),
        "prepared statements": Beside(200, lambda n: [f"{PREPARE}SELECT v FROM {{t}} WHERE k = {n}"], is_stored=False),
    },
    {
        "read a column": [READ],
        "read an element": [f"SELECT m[?] FROM {{t}} WHERE {ROW}"],
        "read a static column": ["SELECT s FROM {t} WHERE k = 1 LIMIT 1"],
        "read another row": ["SELECT v, m FROM {t} WHERE k = 1 AND c = 1"],
        "read the first row": ["SELECT v FROM {t} WHERE k = 1 LIMIT 1"],
        "read the last row": ["SELECT v FROM {t} WHERE k = 1 ORDER BY c DESC LIMIT 1"],
        "read rows by IN": [f"SELECT v FROM {{t}} WHERE k = 1 AND c IN ({IN_VALUES})"],
        "read rows backwards by IN": [f"SELECT v FROM {{t}} WHERE k = 1 AND c IN (0, {IN_VALUES}) ORDER BY c DESC"],
        "read serially": [SERIAL + READ],
        "scan one row": ["SELECT v FROM {t} LIMIT 1"],
        "read a table's columns": [
            f"SELECT * FROM system_schema.columns WHERE keyspace_name = '{KEYSPACE}' AND table_name = 'named'"
        ],
        "write a column": [WRITE],
        "read a column that is being written": [WRITE, READ],
        "insert the row again": ["INSERT INTO {t} (k, c, v) VALUES (1, 0, ?)"],
        "write on a condition": [f"{WRITE} IF EXISTS"],
        "fail a condition": [f"{WRITE} IF v = 7"],
        "write a static column": ["UPDATE {t} SET s = ? WHERE k = 1"],
        "add an element": [f"UPDATE {{t}} SET m[?] = 'new' WHERE {ROW}"],
        "delete an element": [f"DELETE m[?] FROM {{t}} WHERE {ROW}"],
        "add a row": ["INSERT INTO {t} (k, c, v) VALUES (1, ?, 1)"],
        "delete a row": ["DELETE FROM {t} WHERE k = 1 AND c = ?"],
        "delete a range": ["DELETE FROM {t} WHERE k = 1 AND c < ?"],
    },
)

ADD = f"UPDATE {{t}} SET n = n + 1 WHERE {ROW}"
COUNTERS = Shape(
    ["CREATE TABLE {t} (k int, c int, n counter, PRIMARY KEY (k, c))", ADD],
    {
        "other counters": Beside(200, lambda n: [f"UPDATE {{t}} SET n = n + 1 WHERE k = 1 AND c = {n}"]),
        "earlier additions": Beside(200, lambda _: [ADD]),
        "open requests": OPEN_REQUESTS,
    },
    {
        "read a counter": [f"SELECT n FROM {{t}} WHERE {ROW}"],
        "add to a counter": [ADD],
        "read a counter that is being written": [ADD, f"SELECT n FROM {{t}} WHERE {ROW}"],
    },
)

KEYS = Shape(
    [of_kind("lww"), f"PUT {KV}/one value"],
    {
        "other keys": Beside(200, lambda n: [f"PUT {KV}/k{n} value"]),
        "versions in SSTables": Beside(1, lambda _: [f"PUT {KV}/one value", FLUSH], is_stored=False),
    },
    {"get a key": [f"GET {KV}/one"], "list a key": [f"GET {KV}?limit=1"], "put a key": [f"PUT {KV}/one ?"]},
)

BUCKET = Shape(
    [of_kind("causal"), f"PUT {KV}/one value"],
    {"siblings": Beside(1, lambda n: [f"PUT {KV}/many {n}"], most=64)},
    {
        "get the newest sibling": [f"GET {KV}/many?resolve=lww"],
        "get another key of a bucket": [f"GET {KV}/one"],
        "put another key of a bucket": [f"PUT {KV}/k? value"],
    },
)

CART = Shape(
    [of_kind("cart"), f'POST {TYPED}/one {{"add": {{"a": 1}}}}'],
    {
        # The additions to an item are never folded, so they stand for those of a counter whose folds are late.
        # A subtraction is written without a read, like an addition to such a counter.
        "additions to an item": Beside(50, lambda _: [f'POST {TYPED}/one {{"add": {{"hot": 1}}}}']),
        "other items": Beside(50, lambda n: [f'POST {TYPED}/one {{"add": {{"i{n}": 1}}}}']),
    },
    {
        "read the first item": [f"GET {TYPED}/one?limit=1"],
        "add to an item": [f'POST {TYPED}/one {{"add": {{"hot": 1}}}}'],
        "subtract from an item": [f'POST {TYPED}/one {{"add": {{"hot": -1}}}}'],
        "add to another cart": [f'POST {TYPED}/k? {{"add": {{"a": 1}}}}'],
        "remove an item": [f'POST {TYPED}/one {{"remove": ["i?"]}}'],
    },
)

SHAPES = [ROWS, COUNTERS, KEYS, BUCKET, CART]


def hundred_elements(n: int) -> list[str]:
    elements = ", ".join(f"{100 * n + at}: 'an element'" for at in range(100))
    return [f"UPDATE {{t}} SET m = m + {{{elements}}} WHERE {ROW}"]


# The pairs of the short form: a large collection, a counter with many entries, and an `IN`.
# The number is that of the requests in a turn.
SHORT = [
    ("hundreds of elements", "write a column", Beside(1, hundred_elements), 12),
    ("additions to an item", "subtract from an item", replace(CART.besides["additions to an item"], small=42), 12),
    ("rows", "read rows by IN", replace(ROWS.besides["rows"], small=1), 1),
]

# The pairs that grow for a reason that docs/reference/limits.md gives.
EXCUSED = {
    *(("scan one row", beside) for beside in ["deleted partitions", "columns"]),
    *(("read the last row", beside) for beside in ["deleted rows", "deleted ranges"]),
    ("add to an item", "additions to an item"),
}

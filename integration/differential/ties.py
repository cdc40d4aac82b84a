"""Random writes with a few equal timestamps. Each row must end as in Cassandra, with the same TTLs and timestamps."""

# The client in protocol.py has no annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import time
from collections import Counter
from random import Random

from protocol import Server
from writers import answered, batch, connect

ROWS = 600
DEFINITIONS = (
    "CREATE TYPE halves (a int, b text)",
    "CREATE TABLE tied (k int, c int, st int static, n int, t text, d decimal, f frozen<list<int>>, s set<text>,"
    " m map<int, text>, u halves, PRIMARY KEY (k, c))",
)
INTEGERS = ("-1", "0", "9", "256", "null")
TEXTS = ("''", "'a'", "'aa'", "'b'", "'\u00e9'", "null")
VALUES = {
    "st": INTEGERS,
    "n": INTEGERS,
    "t": TEXTS,
    "d": ("1.0", "1.00", "-5", "2", "null"),
    "f": ("[]", "[9]", "[1, 1]", "null"),
    "s": ("{}", "{'a'}", "{'b', 'c'}", "null"),
    "m": ("{1: 'a'}", "{1: 'b', 2: 'a'}", "null"),
    "u": ("{a: 1}", "{a: 9, b: 'a'}", "{b: 'b'}", "null"),
}
PARTS = (
    "s = s + {'d'}",
    "s = s - {'a'}",
    "m = m + {2: 'z'}",
    "m[1] = 'c'",
    "m[2] = null",
    "u.a = 5",
    "u.b = null",
)
DELETED = ("", "n", "s", "m[1]", "u")
# Values with one TTL tie only within one second, and those with different TTLs never.
TTLS = (0, 0, 0, 105_000, 205_000)
SECONDS_OF_A_ROW = 0.3
TIMES = "writetime(n), writetime(t), ttl(n) / 10000, ttl(t) / 10000"
SELECT = f"SELECT st, n, t, d, f, s, m, u, {TIMES} FROM tied WHERE k = %d"


def statement(random: Random, key: int) -> str:
    timestamp, columns = random.choice((5, 5, 5, 6)), random.sample(sorted(VALUES), random.randint(1, 4))
    using, where = f"USING TIMESTAMP {timestamp} AND TTL {random.choice(TTLS)}", f"WHERE k = {key} AND c = 0"
    values = [random.choice(VALUES[column]) for column in columns]
    assignments = ", ".join(map("{} = {}".format, columns, values))
    # An UPDATE of static columns alone names no row.
    forms = {
        f"INSERT INTO tied (k, c, {', '.join(columns)}) VALUES ({key}, 0, {', '.join(values)}) {using}": 4,
        f"UPDATE tied {using} SET {assignments} {where if columns != ['st'] else f'WHERE k = {key}'}": 4,
        f"UPDATE tied {using} SET {random.choice(PARTS)} {where}": 3,
        f"DELETE {random.choice(DELETED)} FROM tied USING TIMESTAMP {timestamp} {where}": 1,
    }
    return random.choices(list(forms), list(forms.values()))[0]


def requests(random: Random, key: int) -> list[str]:
    """Statements, logged batches over two partitions, and retries of both."""
    first = [statement(random, key) for _ in range(random.randint(2, 5))]
    first = [batch([text, statement(random, -1)]) if random.random() < 0.1 else text for text in first]
    return first + random.sample(first, random.randint(0, 2))


def run(kula: Server, cassandra: Server) -> Counter[str]:
    servers, random, tally = [connect(kula), connect(cassandra)], Random(1), Counter[str]()
    for server in servers:
        for text in DEFINITIONS:
            answered(server, text)
    for key in range(ROWS):
        texts = requests(random, key)
        if time.time() % 1 > 1 - SECONDS_OF_A_ROW:
            time.sleep(SECONDS_OF_A_ROW + 0.02)
        second = int(time.time())
        for server in servers:
            for text in texts:
                answered(server, text)
        is_in_one_second = int(time.time()) == second
        rows = [answered(server, SELECT % key) for server in servers]
        if is_in_one_second and rows[0] != rows[1]:
            print(*texts, f"Kula: {rows[0]}", f"Cassandra: {rows[1]}", sep="\n")
        tally["too slow" if not is_in_one_second else "same" if rows[0] == rows[1] else "DIFFERENT"] += 1
    return tally

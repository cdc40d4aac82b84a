"""Fixed forms of indexes: their definitions, the queries that need ALLOW FILTERING, and SAI's options for text."""

from __future__ import annotations

from collections.abc import Iterator

from topic import Trial, each
from values import NATIVES

SAI = " USING 'sai'"
SPELLINGS = """
INDEX ON named (a) | INDEX ON named (a) | INDEX IF NOT EXISTS ON named (a) | INDEX other ON named (a)
INDEX IF NOT EXISTS other ON named (a) | INDEX named_a_idx ON named (b) | INDEX IF NOT EXISTS named_a_idx ON named (z)
INDEX ON named (a) USING 'legacy_local_table' | INDEX ON named (a) USING 'sai' | INDEX ON named (a) USING 'sai'
CUSTOM INDEX ON named (a) USING 'StorageAttachedIndex' | CUSTOM INDEX ON named (b) USING 'StorageAttachedIndex'
CUSTOM INDEX ON named (c) USING 'org.apache.cassandra.index.sai.StorageAttachedIndex' | INDEX ON named ("Two words")
INDEX "Loose" ON differential.named (x) USING 'SAI' WITH OPTIONS = {'case_sensitive': 'false', 'normalize': true}
INDEX ON named (m) | INDEX ON named (keys(m)) | INDEX ON named (entries(m)) USING 'sai' | INDEX ON named (values(m))
INDEX ON named (d) USING 'nothing' | CUSTOM INDEX ON named (d) | CUSTOM INDEX ON named (d) USING 'legacy_local_table'
CUSTOM INDEX ON named (d) USING 'org.apache.cassandra.index.sasi.SASIIndex' | INDEX ON named (d) WITH unknown = 1
INDEX ON named (d) WITH OPTIONS = {'a': 'b'} | INDEX ON named (k) | INDEX ON named (k) USING 'sai' | INDEX ON named ()
INDEX ON named (d, x) | INDEX ON named (d, x) USING 'sai' | INDEX ON named (z) | INDEX ON nowhere (a)
INDEX IF NOT EXISTS ON nowhere (a) | INDEX "a b" ON named (d) | INDEX ON counted (c) | INDEX ON system.local (rack)
"""
SCHEMA = """
SELECT * FROM system_schema.indexes WHERE keyspace_name = 'differential' AND table_name = 'named'
SELECT index_name FROM system."IndexInfo" WHERE table_name = 'differential' AND index_name = 'named_a_idx'
DESCRIBE TABLE named | DESCRIBE INDEX named_a_idx | DESCRIBE INDEX differential."Loose" | DESCRIBE INDEX nothing
ALTER TABLE named DROP b | ALTER TABLE named RENAME c TO e | DROP INDEX named_b_idx | ALTER TABLE named DROP b
DROP INDEX differential.named_c_idx | ALTER TABLE named RENAME c TO e | DROP INDEX named_b_idx
DROP INDEX IF EXISTS named_b_idx | DROP INDEX nowhere.nothing | DROP INDEX IF EXISTS nowhere.nothing
DESCRIBE TABLE named | DROP TABLE named | DESCRIBE INDEX named_a_idx
"""
TARGETED = """CREATE TABLE targeted (p int, q int, c text, s int static, v int, x text, b blob, d duration, u pair,
l list<int>, st set<text>, sb set<blob>, ld list<duration>, m map<text, int>, fm frozen<map<int, int>>, fu frozen<pair>,
t tuple<int, blob>, PRIMARY KEY ((p, q), c))"""
TARGETS = """p c s v b d u l values(l) keys(l) entries(st) full(l) keys(v) values(v) full(v) sb ld m keys(m) entries(m)
fm values(fm) keys(fm) full(fm) fu full(fu) t"""
OPTIONS = {
    "x": "'case_sensitive': 'x' | 'case_sensitive': '' | 'ascii': 'TRUE' | 'unknown': 'x' | 'target': 'x'"
    " | 'class_name': 'x' | 'similarity_function': 'cosine'",
    **dict.fromkeys(["v", "c", "st", "keys(m)", "values(m)", "entries(m)"], "'normalize': 'true'"),
}
# `n` has no index, `m` one of its values and `en` one of its entries.
CONDITIONS = """
v = 1 | v > 0 | v > 0 AND v < 5 | v IN (1) | v IN (1, 2) | v IN () | v != 1 | v = 1 AND v = 2 | v = 1 AND v > 0
v = null | v = 1 AND x = 'a' | v > 0 AND x = 'a' | v = 1 AND n = 1 | x > 'a' | x = '' | x LIKE 'a%' | x LIKE '%a'
p = 1 AND v = 1 | q = 1 | q > 0 | q IN (1, 2) | q = 1 AND v = 1 | q = 1 AND c = 1 | q = 1 AND e = 1 | p = 1 AND q > 0
p IN (1) AND q = 1 AND v = 1 | p IN (1, 2) AND q = 1 AND v = 1 | p IN (1, 2) AND q = 1 AND e = 1
c = 1 AND v = 1 | c > 0 AND v = 1 | c = 1 AND e = 1 | e = 1 | e > 0 | e IN (1, 2) | e = 1 AND v = 1 | (e) = (1)
token(p, q) > 0 AND v = 1 | token(p, q) > 0 AND q = 1 | token(p, q) = token(1, 1) AND v = 1
s = 1 | s > 0 | s = 1 AND v = 1 | v = 1 PER PARTITION LIMIT 1 | v = 1 GROUP BY p, q | v = 1 LIMIT 1
m CONTAINS 1 | m CONTAINS 1 AND m CONTAINS 2 | m CONTAINS KEY 1 | m[1] = 1 | en[1] = 1 | en[1] = 1 AND en[2] = 2
en CONTAINS KEY 1 | f = [1] | f > [0] | f CONTAINS 1 | f IN ([1], [2])
"""
WITHIN_PARTITION = """
v = 1 | v > 0 | v = 1 AND x = 'a' | s = 1 | e = 1 | e > 0 | c > 0 AND e = 1 | c = 1 AND v = 1 | c > 0 AND v = 1
c IN (1, 2) AND v = 1 | c = 1 AND e = 1 AND v = 1 | (c, e) > (0, 0) AND v = 1 | v = 1 ORDER BY c DESC
v > 0 ORDER BY c DESC | n = 1 ORDER BY c DESC | c = 1 AND e = 1 ORDER BY c DESC
"""
TEXTS = "É", "é", "e\u0301", "e", "E", "ß", "ss", "ﬁ", "fi", "ø", "o", "İ", "i", "Æ", "AE"


def trials() -> Iterator[Trial]:
    yield from definitions()
    yield from filtering("by_legacy", "")
    yield from filtering("by_sai", SAI)
    yield from ranges()
    yield from analyzers()


def definitions() -> Iterator[Trial]:
    columns = 'k int, c int, a int, b int, d int, x text, "Two words" int, m map<int, int>'
    yield (f"CREATE TABLE named ({columns}, PRIMARY KEY (k, c))",)
    yield ("CREATE TABLE counted (k int, c int, n counter, PRIMARY KEY (k, c))",)
    yield from each("CREATE @", SPELLINGS)
    yield from each("@", SCHEMA)
    yield (TARGETED,)
    targets = [f"({target}){using}" for target in TARGETS.split() for using in ("", SAI)]
    for target, options in OPTIONS.items():
        targets += [f"({target}){SAI} WITH OPTIONS = {{{option}}}" for option in options.split(" | ")]
    for number, target in enumerate(targets):
        name = f"target{number}"
        yield f"CREATE INDEX {name} ON targeted {target}", f"DESCRIBE INDEX {name}", f"DROP INDEX {name}"


def with_and_without_filtering(template: str, items: str) -> Iterator[Trial]:
    yield from each(template, items)
    yield from each(f"{template} ALLOW FILTERING", items)


def filtering(table: str, using: str) -> Iterator[Trial]:
    columns = "s int static, v int, x text, n int, m map<int, int>, en map<int, int>, f frozen<list<int>>"
    yield (f"CREATE TABLE {table} (p int, q int, c int, e int, {columns}, PRIMARY KEY ((p, q), c, e))",)
    insert = f"INSERT INTO {table} (p, q, c, e, s, v, x, n, m, en, f) VALUES (@, 1, 1, 'a', 1, {{1: 1}}, {{1: 1}}, [1])"
    yield from each(insert, "1, 1, 1, 1 | 1, 1, 2, 1 | 3, 2, 1, 2")
    yield (f"INSERT INTO {table} (p, q, s) VALUES (2, 1, 1)",)
    yield from each(f"CREATE INDEX ON {table} (@){using}", "e | s | v | x | m | entries(en) | full(f)")
    yield from with_and_without_filtering(f"SELECT * FROM {table} WHERE p = 1 AND q = 1 AND @", WITHIN_PARTITION)
    # The index on a part of the partition key comes last, because it would serve all queries above.
    yield (f"CREATE INDEX ON {table} (q){using}",)
    yield from with_and_without_filtering(f"SELECT * FROM {table} WHERE @", CONDITIONS)
    yield from each(f"SELECT DISTINCT p, q FROM {table} WHERE @", "s = 1 | q = 1 | v = 1")
    yield from each("@", f"UPDATE {table} SET n = 2 WHERE v = 1 | DELETE FROM {table} WHERE v = 1")
    yield f"TRUNCATE {table}", f"SELECT * FROM {table} WHERE v = 1"


def ranges() -> Iterator[Trial]:
    tables, columns = ("ranged", "ranged_twin"), ", ".join(f"r_{name} {name}" for name in NATIVES)
    yield tuple(f"CREATE TABLE {table} (k int PRIMARY KEY, {columns})" for table in tables)
    for name, values in NATIVES.items():
        for table in tables:
            yield tuple(f"UPDATE {table} SET r_{name} = {it[0]} WHERE k = {key}" for key, it in enumerate(values))
        yield (f"CREATE INDEX ON ranged (r_{name}){SAI}",)
        for operator in "=", ">", "<=":
            yield tuple(f"SELECT k FROM ranged WHERE r_{name} {operator} {literal}" for literal, _ in values)


def analyzers() -> Iterator[Trial]:
    options = {"lower": "'case_sensitive': false", "composed": "'normalize': true", "folded": "'ascii': true"}
    options["every"] = ", ".join(options.values())
    yield ("CREATE TABLE analyzed (k int PRIMARY KEY, lower text, composed text, folded text, every set<text>)",)
    for column, option in options.items():
        yield (f"CREATE INDEX ON analyzed ({column}){SAI} WITH OPTIONS = {{{option}}}",)
    for key, text in enumerate(TEXTS):
        values = f"{key}, '{text}', '{text}', '{text}', {{'{text}'}}"
        yield (f"INSERT INTO analyzed (k, lower, composed, folded, every) VALUES ({values})",)
    for text in TEXTS:
        yield from each(f"SELECT k FROM analyzed WHERE @ '{text}'", "lower = | composed = | folded = | every CONTAINS")
    others = "k = 0 AND lower = 'é' | lower = 'é' | lower IN ('é', 'z') | lower >= 'é' AND lower <= 'é'"
    yield from with_and_without_filtering("SELECT k FROM analyzed WHERE @", others)

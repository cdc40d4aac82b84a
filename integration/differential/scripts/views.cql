-- Materialized views. Cassandra builds one in the background, so each is created before its table has rows.
TABLE = CREATE TABLE b§ (k int, c int, v int, w text, PRIMARY KEY (k, c))
KEYS = k IS NOT NULL AND c IS NOT NULL
ALL = v IS NOT NULL AND $KEYS
VIEW = CREATE MATERIALIZED VIEW m§ AS SELECT
SHOW = DESCRIBE MATERIALIZED VIEW m§ ;; SELECT * FROM m§ ;; SELECT * FROM system_schema.columns WHERE keyspace_name = 'differential' AND table_name = 'm§' ;; SELECT view_name, base_table_name, include_all_columns, where_clause FROM system_schema.views WHERE keyspace_name = 'differential' AND view_name = 'm§'
DROP = DROP MATERIALIZED VIEW m§
ROWS = BEGIN UNLOGGED BATCH INSERT INTO b§ (k, c, v, w) VALUES (1, 1, 1, 'a'); INSERT INTO b§ (k, c, v) VALUES (1, 2, 1); INSERT INTO b§ (k, c, v, w) VALUES (2, 1, 2, 'b'); INSERT INTO b§ (k, c, w) VALUES (2, 3, 'c'); UPDATE b§ SET v = 1 WHERE k = 3 AND c = 3; APPLY BATCH

-- The rules of a definition.
CREATE TABLE d (k int, c int, v int, w text, l list<int>, f frozen<list<int>>, u pair, p duration, PRIMARY KEY (k, c))
$VIEW * FROM d WHERE $ALL AND w IS NOT NULL PRIMARY KEY («v, w, k, c|v, k|v|v, k, c, c|(v, v), k, c|nothing, k, c») ;; $SHOW ;; $DROP
$VIEW * FROM d WHERE $ALL PRIMARY KEY («v, k, c|(v, k), c|(v, k, c)|k, v, c|k, c, v|c, v, k») ;; $SHOW ;; $DROP
$VIEW * FROM d WHERE $KEYS PRIMARY KEY («k, c|c, k|(c, k)|v, k, c») ;; $SHOW ;; $DROP
$VIEW * FROM d WHERE «w|l|f|u|p» IS NOT NULL AND $KEYS PRIMARY KEY («1», k, c) ;; $SHOW ;; $DROP
$VIEW «v, k, c|k, c, v, w, l|w|v, w|k, c|v, k, c, v|v, k, c, nothing|v, k, c, w AS x|v, k, c, ttl(w)|v, k, c, u.x|v, k, c, l[0]|v, k, c, 1|count(*)|DISTINCT k|JSON *» FROM d WHERE $ALL PRIMARY KEY (v, k, c) ;; $SHOW ;; $DROP
$VIEW * FROM d «|WHERE v IS NOT NULL|WHERE v IS NOT NULL AND c IS NOT NULL|WHERE v IS NOT NULL AND k IS NOT NULL|WHERE $ALL AND w IS NOT NULL|WHERE $ALL AND v IS NOT NULL|WHERE $ALL AND nothing IS NOT NULL|WHERE $ALL AND w IS NULL|WHERE $ALL AND w = 'a'|WHERE $ALL AND l CONTAINS 1|WHERE v = 1 AND $KEYS|WHERE $ALL AND token(k) > 0|WHERE $ALL AND c != 1|WHERE $ALL AND c = ?|WHERE $ALL AND c = 'a'|WHERE $ALL LIMIT 1|WHERE $ALL ALLOW FILTERING» PRIMARY KEY (v, k, c) ;; $SHOW ;; $DROP
$VIEW * FROM d WHERE $ALL «|PRIMARY KEY ()|PRIMARY KEY (v, k, c) PRIMARY KEY (v, k, c)»
CREATE TABLE statics (k int, c int, s int static, v int, PRIMARY KEY (k, c))
$VIEW «*|k, c, v|k, c, v, s» FROM statics WHERE $ALL PRIMARY KEY (v, k, c) ;; $SHOW ;; $DROP
$VIEW k, c, s FROM statics WHERE s IS NOT NULL AND $KEYS PRIMARY KEY (s, k, c)
CREATE TABLE counters (k int, c int, v counter, PRIMARY KEY (k, c))
CREATE MATERIALIZED VIEW dv AS SELECT k, c, v, w FROM d WHERE $ALL PRIMARY KEY (v, k, c)
$VIEW * FROM «counters|dv|nothing|nowhere.d|system.local|differential.d» WHERE $KEYS PRIMARY KEY (c, k) ;; $DROP
CREATE MATERIALIZED VIEW «IF NOT EXISTS |»«dv|statics|nowhere.m|system.m|"a-b"» AS SELECT * FROM d WHERE $KEYS PRIMARY KEY (c, k)
CREATE TABLE no_grace (k int, c int, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 0 ;; $VIEW * FROM no_grace WHERE $KEYS PRIMARY KEY (c, k) ;; $DROP
CREATE TABLE "Q" ("K" int, "a b" text, "select" int, PRIMARY KEY ("K", "a b")) ;; $VIEW * FROM "Q" WHERE "K" IS NOT NULL AND "a b" > 'it''s' AND "select" IS NOT NULL PRIMARY KEY ("select", "a b", "K") ;; $SHOW
CREATE MATERIALIZED VIEW "V" AS SELECT * FROM "Q" WHERE "K" IS NOT NULL AND "a b" IS NOT NULL PRIMARY KEY ("a b", "K") ;; DESCRIBE MATERIALIZED VIEW "V"

-- Clustering order, given and inherited.
CREATE TABLE down (k int, c int, v int, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c DESC)
$VIEW * FROM down WHERE $ALL PRIMARY KEY (v, k, c) WITH CLUSTERING ORDER BY («k DESC, c ASC|k ASC, c DESC|k DESC|c DESC|c DESC, k ASC|v DESC, k ASC, c ASC|k ASC, c ASC, nothing ASC|k ASC, k DESC») ;; $SHOW ;; $DROP
$TABLE WITH CLUSTERING ORDER BY (c DESC) ;; $VIEW * FROM b§ WHERE $ALL PRIMARY KEY («v, c, k|v, k, c|c, k, v|(v, c), k») ;; $SHOW ;; $ROWS ;; SELECT * FROM m§

-- Options.
OPTIONS = comment = 'a'|gc_grace_seconds = 1|gc_grace_seconds = 0|default_time_to_live = 0|default_time_to_live = 1|cdc = true|cdc = false|bloom_filter_fp_chance = 0.5|caching = {'keys': 'NONE'}|compression = {'enabled': false}|nothing = 1|comment = 'a' AND comment = 'b'|COMPACT STORAGE
$VIEW * FROM down WHERE $ALL PRIMARY KEY (v, k, c) WITH «$OPTIONS» ;; DESCRIBE MATERIALIZED VIEW m§ ;; $DROP
$VIEW * FROM down WHERE $ALL PRIMARY KEY (v, k, c) ;; ALTER MATERIALIZED VIEW m§ WITH «$OPTIONS|CLUSTERING ORDER BY (k DESC, c ASC)» ;; DESCRIBE MATERIALIZED VIEW m§ ;; $DROP
ALTER MATERIALIZED VIEW «IF EXISTS |»«dv|d|nothing|nowhere.dv» WITH comment = 'b'
ALTER MATERIALIZED VIEW dv «ADD x int|DROP w|RENAME k TO j»

-- The schema shows a view.
DESCRIBE «dv|differential.dv|d|TABLE d|TABLE dv|INDEX dv|MATERIALIZED VIEW d|MATERIALIZED VIEW differential.dv|TABLES»
DESCRIBE MATERIALIZED VIEW dv WITH INTERNALS ~ shape=only
SELECT * FROM system_schema.views WHERE keyspace_name = 'differential' AND view_name = 'dv' ~ shape=only
SELECT bloom_filter_fp_chance, caching, cdc, comment, compaction, compression, crc_check_chance, default_time_to_live, extensions, gc_grace_seconds, max_index_interval, memtable_flush_period_in_ms, min_index_interval, read_repair, speculative_retry, additional_write_policy FROM system_schema.views WHERE keyspace_name = 'differential' AND view_name = 'dv'
SELECT table_name FROM system_schema.«tables|indexes» WHERE keyspace_name = 'differential' AND table_name IN ('d', 'dv')
SELECT * FROM system.built_views WHERE keyspace_name = 'differential' AND view_name = 'dv'

-- What a view refuses, and what its table refuses for its sake.
«INSERT INTO dv (v, k, c) VALUES (1, 1, 1)|INSERT INTO dv JSON '{"v": 1, "k": 1, "c": 1}'|UPDATE dv SET w = 'a' WHERE v = 1 AND k = 1 AND c = 1|UPDATE dv SET w = 'a' WHERE v = 1 AND k = 1 AND c = 1 IF EXISTS|DELETE FROM dv WHERE v = 1|BEGIN BATCH DELETE FROM dv WHERE v = 1 APPLY BATCH»
«TRUNCATE dv|CREATE INDEX ON dv (w)|CREATE INDEX ON dv (w) USING 'sai'|DROP TABLE dv|DROP TABLE IF EXISTS dv|DROP INDEX dv|ALTER TABLE dv ADD x int|ALTER TABLE dv WITH comment = 'a'|DROP TABLE d|DROP TABLE IF EXISTS d|DROP TYPE pair»
SELECT * FROM «d|dv» WHERE «v|k|w» IS NOT NULL«| ALLOW FILTERING»
«UPDATE d SET v = 1|DELETE FROM d» WHERE k = 1 AND c IS NOT NULL
$TABLE ;; $VIEW «*|k, c, v» FROM b§ WHERE $ALL PRIMARY KEY (v, k, c) ;; $ROWS ;; ALTER TABLE b§ «DROP v|DROP w|ADD x int|ADD x set<int>|RENAME c TO e|RENAME k TO j AND c TO e|RENAME v TO x|WITH gc_grace_seconds = 0|WITH default_time_to_live = 100000» ;; $SHOW
$TABLE ;; $VIEW * FROM b§ WHERE $ALL PRIMARY KEY (v, k, c) ;; $ROWS ;; ALTER TABLE b§ ADD x int static ;; /* with a static column */ $SHOW
$TABLE ;; $VIEW k, c, v FROM b§ WHERE $ALL PRIMARY KEY (v, k, c) ;; $ROWS ;; ALTER TABLE b§ ADD x int static ;; $SHOW
$TABLE ;; $VIEW * FROM b§ WHERE v IS NOT NULL AND k IS NOT NULL AND c > 1 PRIMARY KEY (v, k, c) ;; ALTER TABLE b§ RENAME c TO "E" ;; $SHOW ;; INSERT INTO b§ (k, "E", v) VALUES (1, 1, 1) ;; INSERT INTO b§ (k, "E", v) VALUES (1, 2, 1) ;; SELECT * FROM m§
CREATE TYPE t§ (x int) ;; CREATE TABLE b§ (k int, c int, v frozen<t§>, w t§, PRIMARY KEY (k, c)) ;; $VIEW * FROM b§ WHERE $ALL PRIMARY KEY («k, v, c|v, k, c») ;; INSERT INTO b§ (k, c, v, w) VALUES (1, 1, {x: 1}, {x: 2}) ;; ALTER TYPE t§ «ADD y int ;; /* with an added field */|RENAME x TO z ;;» SELECT * FROM m§
$TABLE ;; $VIEW * FROM b§ WHERE $ALL PRIMARY KEY (v, k, c) ;; $ROWS ;; TRUNCATE b§ ;; SELECT * FROM m§ ;; CREATE INDEX ON b§ (w) ;; DESCRIBE TABLE b§ ;; DROP MATERIALIZED VIEW IF EXISTS differential.m§ ;; DROP MATERIALIZED VIEW IF EXISTS m§ ;; DROP TABLE b§ ;; SELECT * FROM m§

-- Filters.
$TABLE ;; $VIEW «*|k, c, v» FROM b§ WHERE $ALL AND w IS NOT NULL PRIMARY KEY (v, k, c) ;; INSERT INTO b§ (k, c, v) VALUES (1, 1, 1) ;; SELECT * FROM m§
$TABLE ;; $VIEW * FROM b§ WHERE v IS NOT NULL AND «k = 1 AND c IS NOT NULL|k IN (1, 3) AND c IS NOT NULL|k > 1 AND c IS NOT NULL|k IS NOT NULL AND c = 1|k IS NOT NULL AND c IN (3, 2)|k IS NOT NULL AND c IN ()|k IS NOT NULL AND c > 1 AND c <= 3|k = 1 AND c >= 2|$KEYS AND c < 2|k IS NOT NULL AND c = 1 AND c = 2|k IS NOT NULL AND c = null|k IS NOT NULL AND (c) > (1)|k IS NOT NULL AND c = (int) 1|k IS NOT NULL AND c = 1 + 1|k IS NOT NULL AND c = blobAsInt(0x00000001)» PRIMARY KEY (v, k, c) ;; $SHOW ;; $ROWS ;; SELECT * FROM m§ ;; SELECT * FROM m§ WHERE v = 1

-- Writes that add, move and remove the rows of four views.
CREATE TABLE w (k int, c int, v int, w text, s set<int>, PRIMARY KEY (k, c))
CREATE MATERIALIZED VIEW w_all AS SELECT * FROM w WHERE $ALL PRIMARY KEY (v, k, c)
CREATE MATERIALIZED VIEW w_local AS SELECT k, c, v, w FROM w WHERE $ALL PRIMARY KEY (k, v, c) WITH CLUSTERING ORDER BY (v DESC, c ASC)
CREATE MATERIALIZED VIEW w_keys AS SELECT k, c FROM w WHERE $KEYS PRIMARY KEY (c, k)
CREATE MATERIALIZED VIEW w_text AS SELECT k, c, v, w FROM w WHERE w IS NOT NULL AND $KEYS PRIMARY KEY (w, c, k)
ROW = WHERE k = § AND c = 1
READ = SELECT * FROM w_all ;; SELECT * FROM w_local WHERE k = § ;; SELECT * FROM w_keys ;; SELECT * FROM w_text
«INSERT INTO w (k, c, v, w, s) VALUES (§, 1, 1, 'a', {1})|UPDATE w SET v = 1 $ROW|UPDATE w SET s = s + {1} $ROW|INSERT INTO w (k, c) VALUES (§, 1)» ;; «UPDATE w SET v = 2 $ROW|UPDATE w SET v = null $ROW|UPDATE w SET w = 'b', s = s - {1} $ROW|DELETE v, w, s FROM w $ROW|DELETE FROM w $ROW|DELETE FROM w WHERE k = § AND c > 0|DELETE FROM w WHERE k = §|UPDATE w SET v = 3 $ROW IF v = 1|UPDATE w USING TIMESTAMP 1 SET v = 4 $ROW|BEGIN BATCH UPDATE w SET v = 5 $ROW; UPDATE w SET v = 5 WHERE k = § AND c = 2; APPLY BATCH» ;; $READ ;; UPDATE w SET v = 1 $ROW ;; $READ ;; DELETE FROM w WHERE k = §
INSERT INTO w (k, c, v, w) VALUES (§, 1, 1, 'a') USING TIMESTAMP 10«| AND TTL 100000» ;; «UPDATE w USING TIMESTAMP 20 SET v = 2|UPDATE w USING TIMESTAMP 20 AND TTL 200000 SET v = 2|UPDATE w USING TIMESTAMP 20 AND TTL 200000 SET w = 'b'|DELETE FROM w USING TIMESTAMP 5|DELETE w FROM w USING TIMESTAMP 20» $ROW ;; SELECT v, w, writetime(w), maxwritetime(w), ttl(w) FROM w_all ;; SELECT w, v, writetime(v), ttl(v) FROM w_text ;; DELETE FROM w WHERE k = §
SELECT «writetime|ttl»(«v|k») FROM w_all
INSERT INTO w (k, c, v, w) VALUES (§, 1, 1, '') ;; $READ ;; DELETE FROM w WHERE k = §

-- Reads.
CREATE TABLE r (k int, c int, v int, w text, n int, PRIMARY KEY (k, c))
CREATE MATERIALIZED VIEW r_up AS SELECT * FROM r WHERE $ALL PRIMARY KEY (v, c, k)
CREATE MATERIALIZED VIEW r_down AS SELECT * FROM r WHERE $ALL PRIMARY KEY (v, c, k) WITH CLUSTERING ORDER BY (c DESC, k ASC)
CREATE MATERIALIZED VIEW r_local AS SELECT * FROM r WHERE $ALL PRIMARY KEY (k, v, c)
CREATE MATERIALIZED VIEW r_pair AS SELECT k, c, v FROM r WHERE $ALL PRIMARY KEY ((v, c), k)
INSERT INTO r (k, c, v, w, n) VALUES («1|2|3|4», «1|2|3», «2», 'a', «1»)
UPDATE r SET v = «1|2», w = 'b' WHERE k = «1» AND c IN (3, 4, 5)
DELETE «v FROM r WHERE k = 3 AND c = 1|FROM r WHERE k = 4 AND c = 2»
SELECT * FROM «r_up|r_down» WHERE v «= 1|= 9|IN (2, 1)|IN ()»«| AND c = 3| AND c > 1| AND c >= 2 AND c < 5| AND c IN (4, 1)| AND c = 1 AND k > 1| AND (c, k) > (1, 2)| AND (c, k) IN ((1, 2), (3, 1))| AND k = 1»«| LIMIT 3| PER PARTITION LIMIT 2»«| ~ page_rows=2»
SELECT * FROM «r_up|r_down» WHERE v = 1«| AND c > 1| AND (c, k) <= (3, 1)» ORDER BY «c ASC|c DESC|c DESC, k DESC|c ASC, k DESC|k DESC»«| LIMIT 3»«| ~ page_rows=2»
SELECT * FROM «r_up|r_down» WHERE v IN (1, 2) ORDER BY c «ASC|DESC» LIMIT 4
SELECT * FROM r_local WHERE k «= 1|IN (1, 2)»«| AND v = 1| AND v > 1| AND v = 1 AND c >= 3| AND c = 1»«| ~ page_rows=2»
SELECT * FROM r_local WHERE k = 2 ORDER BY v DESC«| ~ page_rows=1»
SELECT «*|w|token(v, c), k» FROM r_pair«| WHERE v = 1| WHERE v = 1 AND c = 1| WHERE v IN (1, 2) AND c IN (1, 3)| WHERE v = 1 ALLOW FILTERING| WHERE token(v, c) > 0»
SELECT «*|count(*)|DISTINCT v|DISTINCT k|JSON *|min(c), max(w), sum(n), avg(n)|k AS x, n + 1» FROM «r_up|r_down|r_local»«| LIMIT 2| WHERE v = 1»«| ~ page_rows=2»
SELECT token(v), c, k FROM r_down WHERE «token(v) > 0|token(v) <= token(2)|token(v) = token(1)|token(k) > 0|w = 'b'|c = 3|v > 1|v = 1 AND n > 1|v = 1 AND k = 1»«| ALLOW FILTERING»«| ~ page_rows=2»
SELECT v, c, count(*), max(n) FROM «r_up|r_down»«| WHERE v = 1» GROUP BY «v|v, c|c|k»«| LIMIT 2»«| ~ page_rows=2»
SELECT * FROM r_up WHERE v = ? AND c >= ? LIMIT ? ~ «1|null|unset» 2 3
SELECT * FROM «r_up WHERE v|r_local WHERE k» = 1 ~ level=«ONE|ALL|LOCAL_QUORUM|SERIAL|ANY»

-- Last, since Cassandra can end up with a table and a view of one name.
$TABLE ;; $VIEW * FROM b§ WHERE $KEYS PRIMARY KEY (c, k) ;; CREATE TABLE «IF NOT EXISTS |»m§ (k int PRIMARY KEY)

-- Tables WITH COMPACT STORAGE: with one value, without clustering, of keys alone, and of counters.
CREATE TABLE «points (k int, c int, v int, PRIMARY KEY (k, c))|flat (k int, c int, v int, w int, PRIMARY KEY ((k, c)))|names (k int, c int, PRIMARY KEY (k, c))|counts (k int, c int, v counter, PRIMARY KEY (k, c))|deep (k int, c int, d int, v int, PRIMARY KEY (k, c, d))» WITH COMPACT STORAGE
ROW = k = § AND c = 1
INSERT INTO «points|flat» «(k, c, v) VALUES (§, 1, 2)|(k, c, v) VALUES (§, 1, null)|(k, c) VALUES (§, 1)|(k, c, v) VALUES (§, 1, 2) IF NOT EXISTS|(k, c, v) VALUES (§, 1, ?) ~ unset|JSON '{"k": §, "c": 1}'|JSON '{"k": §, "c": 1}' DEFAULT UNSET|JSON '{"k": §, "c": 1, "v": 2}'» ;; SELECT * FROM «1» WHERE $ROW ;; «DELETE v FROM|DELETE FROM» «1» WHERE $ROW«| IF EXISTS| IF v = 2» ;; SELECT * FROM «1» WHERE $ROW ;; SELECT count(*) FROM «1» WHERE $ROW ;; INSERT INTO «1» (k, c, v) VALUES (§, 1, 3) IF NOT EXISTS
UPDATE «points|flat» SET v = «2|null» WHERE $ROW«| IF EXISTS| IF v = null» ;; SELECT v, ttl(v) FROM «1» WHERE $ROW
INSERT INTO flat (k, c, v, w) VALUES (§, 1, 2, 3) ;; DELETE «v|v, w» FROM flat WHERE $ROW ;; SELECT «*|v|k|JSON *|DISTINCT k, c|DISTINCT k, c, w» FROM flat WHERE $ROW
INSERT INTO names (k, c) VALUES (§, 1)«| IF NOT EXISTS» ;; SELECT * FROM names WHERE k = § ;; INSERT INTO names (k, c) VALUES (§, 1) IF NOT EXISTS ;; DELETE FROM names WHERE «$ROW|$ROW IF EXISTS|k = § AND c > 0|k = §» ;; SELECT * FROM names WHERE k = §
UPDATE counts SET v = v + 2 WHERE $ROW ;; SELECT * FROM counts WHERE k = § ;; DELETE «v |»FROM counts WHERE $ROW ;; SELECT * FROM counts WHERE k = §
BEGIN BATCH INSERT INTO deep (k, c, d, v) VALUES (0, 1, 1, 1) INSERT INTO deep (k, c, d, v) VALUES (0, 1, 2, 2) INSERT INTO deep (k, c, d, v) VALUES (0, 2, 1, null) INSERT INTO deep (k, c, d, v) VALUES (0, 3, 1, 4) INSERT INTO deep (k, c, d, v) VALUES (1, 1, 1, null) APPLY BATCH
SELECT * FROM deep WHERE k = 0 «|AND c = 1|AND c > 1|AND (c, d) > (1, 1)|AND c IN (1, 2)|ORDER BY c DESC|LIMIT 3|PER PARTITION LIMIT 1|AND v > 1 ALLOW FILTERING|GROUP BY k, c»«| ~ page_rows=1»
SELECT DISTINCT k FROM deep
DELETE FROM deep WHERE k = 0 AND c «= 1|>= 3» ;; SELECT * FROM deep
ALTER TABLE «points ADD a int|flat ADD a int|points DROP v|names RENAME c TO d|flat WITH comment = 'a'»
SELECT «flags FROM system_schema.tables|column_name, kind, position, type FROM system_schema.columns» WHERE keyspace_name = 'differential' AND table_name = '«points|flat|names|counts|deep»'
CREATE INDEX ON «points (v)|points (c)|flat (v)|flat (c)»
CREATE MATERIALIZED VIEW m§ AS SELECT * FROM «points|flat» WHERE k IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k, c)

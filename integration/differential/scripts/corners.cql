-- Forms that the report of coverage showed to be missing.
CREATE TABLE x (k int, c int, z int static, v int, t text, d duration, m map<int, int>, u pair, fu frozen<pair>, le list<frozen<tuple<int, int>>>, lu list<frozen<pair>>, mm map<int, frozen<map<int, int>>>, w vector<float, 2>, PRIMARY KEY (k, c))
INSERT INTO x (k, c, z, v, t, m, u, fu, w) VALUES (1, 1, 3, 2, 'a', {1: 1, 2: 2}, {x: 1}, {x: 2}, [1, 2]) USING TIMESTAMP 5
-- A marker in one selector decides for each request which cells are read.
SELECT m[?], «(list<int>) [v, z]|(set<int>) {v}|(map<text, int>) {t: v}|(v, t)|(pair) {x: v}|(vector<int, 1>) [v]|abs(v)|u.x|fu.x|ttl(v)|(int) 1|m[1..]|max(v)» FROM x WHERE k = 1 ~ «1|9»
SELECT «(pair) {x: z}|(map<int, int>) {z: z}|(list<int>) [z]|(vector<int, 1>) [z]» FROM x WHERE k = 1«| AND c = 1»
-- Timestamps and TTLs of the parts of frozen values.
CREATE TYPE nest (p frozen<pair>, m frozen<map<int, int>>)
CREATE TABLE y (k int PRIMARY KEY, fu frozen<pair>, fm frozen<map<int, int>>, fs frozen<set<int>>, n nest, mu map<int, frozen<pair>>)
INSERT INTO y (k, fu, fm, fs, n, mu) VALUES (1, {x: 1}, {1: 1, 2: 2}, {1, 2}, {p: {x: 1}, m: {1: 1}}, {1: {x: 1}}) USING TIMESTAMP 5 AND TTL 100000
SELECT «writetime|maxwritetime|ttl»(«fu.x|fu.y|fu.z|fm[1]|fm[9]|fm[1..]|fs[1]|fs[9]|fs[1..]|fs[1..][2]|n.p.x|n.p.y|n.m[1]|mu[1].x|mu[2].x|mu[1..][1]|k.x|k[1]») FROM y
SELECT writetime(«fm[?]|mu[?].x|n.m[?]») FROM y ~ «1|9»
SELECT «[{(int) 1: (int) 2}]|({(int) 1: (int) 2}, v)|{(int) 1: (int) 2}|to_json({(int) 1: (int) 2})|[(int) 1]|((int) 1, (int) 2)» FROM x WHERE k = 1
SELECT to_json(«(map<int, int>) {1: 2}|(pair) {x: 1}|(tuple<int, int>) (1, 2)») FROM x WHERE k = 1
UPDATE x SET «le = [(?, 1)]|le = [(1, 1), (abs(?), 1)]|lu = [{x: ?}]|lu = [{x: abs(?)}]|mm = {1: {?: 1}}» WHERE k = 2 AND c = § ~ «1|null» ;; SELECT * FROM x WHERE k = 2 AND c = §
UPDATE x SET «le = [(blob_as_int(int_as_blob(1)), collection_count([now()]))]|lu = [{x: collection_count([now()])}]» WHERE k = 2 AND c = § ;; SELECT * FROM x WHERE k = 2 AND c = §
UPDATE x SET d = 1«y|mo|w|d|h|m|s|ms|us|ns»2«y|mo|w|d|h|m|s|ms|us|ns» WHERE k = 3 AND c = § ;; SELECT d FROM x WHERE k = 3 AND c = §
UPDATE x USING «TTL|TIMESTAMP» ? SET v = 1 WHERE k = 4 AND c = § ~ «0x01|0x000000000000000001»
-- Keys that are empty, or longer than 64 KiB.
LONG = 0123456789012345678901234567890123456789012345678901234567890123456789
LONG = $LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG
LONG = $LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG
CREATE TABLE named (k text, c text, PRIMARY KEY (k, c))
«INSERT INTO named (c, k) VALUES ('a', |INSERT INTO named (k, c) VALUES ('a', |SELECT * FROM named WHERE k IN (»'«|$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG»')
-- Tables whose options matter to a batch, and changes of such options.
CREATE TABLE brief (k int PRIMARY KEY, v int) WITH gc_grace_seconds = 0 ;; BEGIN BATCH INSERT INTO brief (k) VALUES (1); INSERT INTO brief (k) VALUES (2) APPLY BATCH
CREATE TABLE n (k int PRIMARY KEY, n counter) ;; ALTER TABLE n WITH default_time_to_live = 1
DROP KEYSPACE IF EXISTS differential_copies
CREATE KEYSPACE differential_copies WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}
ALTER KEYSPACE differential_copies WITH replication = {'class': 'SimpleStrategy', 'replication_factor': «'3/1'|2»}
DROP KEYSPACE differential_copies
-- Refusals that had one cause each.
CREATE TYPE address (street text, no int) ;; CREATE TABLE homes (k int, c int, at timestamp, n varint, l list<frozen<address>>, f frozen<address>, PRIMARY KEY (k, c))
INSERT INTO homes (k, c, at) VALUES (§, 1, '«2024-1-5|2024-01-5|2024-1-05|24-1-5»«| 03:04:05| 3:4:5|T3:4| 3:04:5.6Z| 3:4+0100| 3:4:5 UTC| 3»') ;; SELECT at FROM homes WHERE k = §
INSERT INTO homes (k, c, «l) VALUES (§, 1, [('Main', 7)]|l) VALUES (§, 1, [('Main')]|l) VALUES (§, 1, [(null, 1 + 2)]|l) VALUES (§, 1, [('Main', 7, 1)]|l) VALUES (§, 1, [(7, 'Main')]|f) VALUES (§, 1, ('Main', 7)») ;; SELECT to_json(l), f.no FROM homes WHERE k = §
INSERT INTO homes JSON '{"k": §, "c": 1, "«n|at»": ""}'
SELECT c FROM homes WHERE k = 1 AND (c) «=|>|<=» ? ~ 0x0000000400000001
SELECT c FROM homes WHERE k = 1 AND (c) IN (?) ~ 0x0000000400000001
SELECT c FROM homes WHERE k = 1 AND (c) IN ? ~ 0x00000001000000080000000400000001
DELETE FROM homes WHERE k = 1 AND (c) > ? ~ 0x0000000400000001
«DROP TABLE|DROP MATERIALIZED VIEW|DROP TYPE|DROP INDEX» «IF EXISTS |»«"old!1"|"a b".t|a234567890123456789012345678901234567890123456789.t»
«ALTER TABLE|ALTER MATERIALIZED VIEW» IF EXISTS "old!1" WITH comment = 'a'
CREATE TABLE a_name_that_spells_out_a_query_has_more_than_forty_eight_letters (k int PRIMARY KEY, v int) ;; CREATE INDEX ON a_name_that_spells_out_a_query_has_more_than_forty_eight_letters (v) ;; SELECT index_name FROM system_schema.indexes WHERE keyspace_name = 'differential' AND table_name = 'a_name_that_spells_out_a_query_has_more_than_forty_eight_letters'
CREATE TABLE two (k int PRIMARY KEY, c int«, PRIMARY KEY (c)| PRIMARY KEY»)

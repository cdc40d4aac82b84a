-- Masked columns. Cassandra caches permissions, so each role has its grants before its first login.
COLUMNS = a_ascii|a_bigint|a_blob|a_boolean|a_date|a_decimal|a_double|a_duration|a_float|a_inet|a_int|a_smallint|a_text|a_time|a_timestamp|a_timeuuid|a_tinyint|a_uuid|a_varint|l|s|m|fl|u|e|w
ROLES = d_plain|d_guess|d_clear|d_table|d_all|d_owner
DROP ROLE IF EXISTS «$ROLES»

-- The functions, with each type. Row 2 has nulls, and row 3 empty values.
CREATE TABLE f (k int, c int, a_ascii ascii, a_bigint bigint, a_blob blob, a_boolean boolean, a_date date, a_decimal decimal, a_double double, a_duration duration, a_float float, a_inet inet, a_int int, a_smallint smallint, a_text text, a_time time, a_timestamp timestamp, a_timeuuid timeuuid, a_tinyint tinyint, a_uuid uuid, a_varint varint, l list<int>, s set<text>, m map<int, text>, fl frozen<list<double>>, u pair, e tuple<int, text>, w vector<float, 2>, PRIMARY KEY (k, c))
INSERT INTO f (k, c, a_ascii, a_bigint, a_blob, a_boolean, a_date, a_decimal, a_double, a_duration, a_float, a_inet, a_int, a_smallint, a_text, a_time, a_timestamp, a_timeuuid, a_tinyint, a_uuid, a_varint, l, s, m, fl, u, e, w) VALUES (1, 1, 'a', 4, 0x00000001, true, '2024-03-05', 2.5, 2.5, 1h, 2.5, '10.0.0.1', 4, 4, 'é', '10:20:30', '2024-03-05 10:20:30Z', 00000001-29bb-11e5-b345-feff819cdc9f, 4, f23e4567-e89b-42d3-a456-426614174000, 4, [3, 1], {'a', 'b'}, {1: 'a'}, [1.5, 2], {x: 1}, (1, 'a'), [1, 2])
INSERT INTO f (k, c) VALUES (1, 2)
INSERT INTO f (k, c, a_ascii, a_text, a_blob, a_int, fl) VALUES (1, 3, '', '', 0x, blobAsInt(0x), [])
INSERT INTO f (k, c, a_ascii, a_text) VALUES («2, 1, 'abcdef', 'abcdef'|2, 2, 'ab', 'añ€ß'|3, 1, 'a', 'a😀b𝄞c'|3, 2, 'a', '😀'»)
SELECT «mask_null|mask_default|mask_hash»(«$COLUMNS|k|c|u.x|m[1]|(int) 1|(text) 'a'|(int) null|null|1|'a'||a_int, a_int, a_int») FROM f WHERE k = 1
SELECT mask_replace(«$COLUMNS», «7|null») FROM f WHERE k = 1
SELECT mask_replace(«$COLUMNS», «1») FROM f WHERE k = 1
SELECT mask_replace(«a_text, 'x'|a_text, ''|a_ascii, 'é'|a_int, 'x'|a_int, 2147483648|a_int, a_bigint|a_bigint, a_int|a_text, a_ascii|a_ascii, a_text|a_blob, 0x|a_timestamp, '2000-01-01Z'|a_double, NaN|a_duration, 2d|l, [7]|l, []|s, {'z'}|m, {7: 'z'}|u, {x: 7}|e, (7, 'z')|w, [7, 8]|w, [7]|a_text|a_text, 'x', 'y'») FROM f WHERE k = 1
SELECT «mask_inner|mask_outer»(«$COLUMNS», 1, 1) FROM f WHERE k = 1
COUNTS = 0|1|2|-1|null|100|2147483647
SELECT «mask_inner|mask_outer»(a_text, «$COUNTS», «$COUNTS») FROM f WHERE k IN (1, 2)
SELECT «mask_inner|mask_outer»(a_text, «0, 0|1, 1|2, 0|0, 2|2, 2») FROM f WHERE k = 3
SELECT «mask_inner|mask_outer»(«a_text|a_ascii», 1, 2, «'#'|''|'##'|'é'|'€'|'😀'|null|1|a_ascii») FROM f WHERE k = 2
SELECT «mask_inner|mask_outer»(«a_text|a_text, 1|a_text, 1, 1, '#', 1|a_text, 2147483648, 1|a_text, -2147483648, -2147483648|a_text, 'a', 1|a_text, 1.5, 1|a_text, a_int, c|a_text, a_bigint, 1|a_text, a_smallint, 1|'abcd', 1, 1|(text) 'abcd', 1, 1|null, 1, 1») FROM f WHERE k = 1
SELECT «mask_inner|mask_outer»(a_text, ?, ?, ?) FROM f WHERE k = 2 ~ «1|null|unset|0x» 2 «'#'|null|0x»
SELECT mask_hash(«a_text|a_int», «'MD5'|'md5'|'MD2'|'SHA'|'SHA1'|'SHA-1'|'SHA-224'|'SHA-256'|'sha-256'|'SHA256'|'SHA-384'|'SHA-512'|'SHA-512/224'|'SHA-512/256'|'SHA3-256'|'nothing'|''|null|1») FROM f WHERE k = 1
SELECT «mask_hash|mask_replace»(a_text, ?) FROM f WHERE k = 1 ~ «'MD5'|'nothing'|null|unset»
SELECT «system.mask_null(a_int)|MASK_DEFAULT(a_int)|mask_hash(mask_inner(a_text, 1, 0))|max(mask_default(a_int))|mask_default(count(*))|mask_default(writetime(a_int))|JSON mask_default(u), mask_null(l), mask_default(e)» FROM f WHERE k = 1
INSERT INTO f (k, c, a_text) VALUES (4, 1, «mask_inner('abcd', 1, 1)|mask_default((text) 'a')|mask_null((text) 'a')|mask_replace('a', 'b')|mask_hash('a')») ;; SELECT a_text FROM f WHERE k = 4
SELECT c FROM f WHERE k = 1 AND c > mask_replace((int) 5, 1)
CREATE TABLE counted (k int PRIMARY KEY, n counter MASKED WITH DEFAULT) ;; UPDATE counted SET n = n + 5 WHERE k = 1 ;; DESCRIBE TABLE counted
SELECT «mask_null(n)|mask_default(n)|mask_hash(n)|mask_replace(n, 1)» FROM counted

-- Definitions.
MASKS = SELECT * FROM system_schema.column_masks WHERE keyspace_name = 'differential' AND table_name
SHOW = DESCRIBE TABLE a ;; $MASKS = 'a'
OWN = DESCRIBE TABLE n§ ;; $MASKS = 'n§'
TEXT = DEFAULT|mask_default()|mask_null()|system.mask_null()|mask_replace('its')|mask_replace('')|mask_replace(null)|mask_inner(1, null)|mask_inner(-1, 2, '#')|mask_outer(1, 2, null)|mask_outer((int) 1, 1 + 1)
WRONG = mask_hash()|mask_hash('MD5')|mask_replace(1)|mask_replace()|mask_replace(?)|mask_replace(k)|mask_inner(1)|mask_inner('a', 1)|mask_inner(1, 1, '##')|mask_null(1)|mask_null|nothing()|differential.mask_null()|to_json()|max()|now()|null
CREATE TABLE n§ (k int PRIMARY KEY, v text MASKED WITH «DEFAULT|mask_inner(1, null, '#')|$WRONG») ;; $OWN
CREATE TABLE n§ («k int MASKED WITH DEFAULT PRIMARY KEY|k int PRIMARY KEY MASKED WITH DEFAULT|k int, c int, s int STATIC MASKED WITH DEFAULT, PRIMARY KEY (k, c)|k int, c int, s int MASKED WITH DEFAULT STATIC, PRIMARY KEY (k, c)|k int PRIMARY KEY, v int MASKED») ;; DESCRIBE TABLE n§
CREATE TYPE n§ (x int MASKED WITH DEFAULT)
CREATE TABLE a (k int, c text, v text, i int, b blob, t timestamp, y ascii, l list<int>, m frozen<map<int, text>>, u pair, e tuple<int, text>, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c DESC)
ALTER TABLE a ALTER v MASKED WITH «$TEXT|$WRONG» ;; $SHOW
ALTER TABLE a ALTER v DROP MASKED ;; $SHOW ;; ALTER TABLE a ALTER v DROP MASKED
ALTER TABLE a ALTER «k|c|i|b|t|y|l|m|u|e» MASKED WITH «DEFAULT|mask_inner(1, 1)|mask_hash()» ;; $SHOW ;; ALTER TABLE a ALTER «1» DROP MASKED
REPLACED = int MASKED WITH mask_replace(-1)|int MASKED WITH mask_replace('a')|blob MASKED WITH mask_replace(0xcafe)|blob MASKED WITH mask_hash('SHA-512')|blob MASKED WITH mask_hash(null)|blob MASKED WITH mask_hash('nothing')|timestamp MASKED WITH mask_replace('2000-01-02 03:04:05Z')|ascii MASKED WITH mask_replace('é')|list<int> MASKED WITH mask_replace([1, 2])|frozen<map<int, text>> MASKED WITH mask_replace({1: 'a'})|pair MASKED WITH mask_replace({x: 1})|tuple<int, text> MASKED WITH mask_replace((1, 'a'))
CREATE TABLE n§ (k int PRIMARY KEY, v «$REPLACED») ;; $OWN
ALTER TABLE «IF EXISTS |»«a|nothing» ALTER «IF EXISTS |»«nothing|i» «MASKED WITH DEFAULT|DROP MASKED»
ALTER TABLE a ALTER i MASKED WITH DEFAULT ;; ALTER TABLE a ALTER i MASKED WITH DEFAULT ;; ALTER TABLE a ALTER i DROP MASKED
CREATE TABLE n§ (k int, c int, PRIMARY KEY (k, c)) ;; ALTER TABLE n§ ADD «x text MASKED WITH mask_inner(1, 2)|x int STATIC MASKED WITH DEFAULT|(x int MASKED WITH mask_null(), y text)|IF NOT EXISTS x int MASKED WITH DEFAULT|x int MASKED WITH mask_inner(1, 2)|x text MASKED WITH nothing()» ;; $OWN
ALTER TABLE a ADD «IF NOT EXISTS |»i int MASKED WITH DEFAULT ;; $SHOW
CREATE TABLE n§ (k int PRIMARY KEY, v int MASKED WITH DEFAULT) ;; ALTER TABLE n§ DROP v ;; DESCRIBE TABLE n§ ;; /* without column v */ $MASKS = 'n§' ;; ALTER TABLE n§ ADD v int ;; $OWN
CREATE TABLE n§ (k int MASKED WITH DEFAULT PRIMARY KEY) ;; ALTER TABLE n§ RENAME k TO j ;; DESCRIBE TABLE n§ ;; /* without column k */ $MASKS = 'n§'
CREATE TYPE grown (x int) ;; CREATE TABLE g (k int PRIMARY KEY, u frozen<grown> MASKED WITH DEFAULT) ;; INSERT INTO g (k, u) VALUES (1, {x: 1}) ;; ALTER TYPE grown ADD y text ;; DESCRIBE TABLE g ;; $MASKS = 'g'

-- Tables for the roles: masked values, masked keys, the default of each type, and views.
CREATE TABLE p (k int, c int, z text STATIC MASKED WITH mask_outer(1, 1), v text MASKED WITH mask_inner(1, 1), n int MASKED WITH mask_replace(7), b blob MASKED WITH mask_hash(), x int MASKED WITH mask_null(), o int, s set<int> MASKED WITH mask_replace({1, 9}), m map<int, text> MASKED WITH DEFAULT, u pair MASKED WITH DEFAULT, PRIMARY KEY (k, c))
CREATE TABLE q (k text MASKED WITH mask_inner(1, 0), c int MASKED WITH DEFAULT, o int, v text MASKED WITH DEFAULT, PRIMARY KEY (k, c))
CREATE MATERIALIZED VIEW qv AS SELECT * FROM q WHERE o IS NOT NULL AND k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (o, k, c)
CREATE INDEX ON p (n)
DESCRIBE MATERIALIZED VIEW qv ;; $MASKS IN ('q', 'qv')
ALTER TABLE q ALTER v «DROP MASKED|MASKED WITH mask_outer(1, 1, '#')» ;; $MASKS = 'qv'
ALTER TABLE q ADD w int MASKED WITH mask_replace(3) ;; $MASKS = 'qv'
ALTER «TABLE|MATERIALIZED VIEW» qv ALTER v «MASKED WITH DEFAULT|DROP MASKED»
INSERT INTO p (k, c, z, v, n, b, x, o, s, m, u) VALUES («1|2», «1|2», 'static', 'value«2»', «2», 0x01, 5, «2», {1, 2}, {1: 'a'}, {x: 1}) USING TIMESTAMP 10 AND TTL 100000
INSERT INTO p (k, c) VALUES («1|3», 3)
INSERT INTO q (k, c, o, v) VALUES ('«ann|bob|amy»', «1|2|3», «2», 'value')
CREATE TABLE d (k int, c int, a_ascii ascii MASKED WITH DEFAULT, a_bigint bigint MASKED WITH DEFAULT, a_blob blob MASKED WITH DEFAULT, a_boolean boolean MASKED WITH DEFAULT, a_date date MASKED WITH DEFAULT, a_decimal decimal MASKED WITH DEFAULT, a_double double MASKED WITH DEFAULT, a_duration duration MASKED WITH DEFAULT, a_float float MASKED WITH DEFAULT, a_inet inet MASKED WITH DEFAULT, a_int int MASKED WITH DEFAULT, a_smallint smallint MASKED WITH DEFAULT, a_text text MASKED WITH DEFAULT, a_time time MASKED WITH DEFAULT, a_timestamp timestamp MASKED WITH DEFAULT, a_timeuuid timeuuid MASKED WITH DEFAULT, a_tinyint tinyint MASKED WITH DEFAULT, a_uuid uuid MASKED WITH DEFAULT, a_varint varint MASKED WITH DEFAULT, l list<int> MASKED WITH DEFAULT, s set<text> MASKED WITH DEFAULT, m map<int, text> MASKED WITH DEFAULT, fl frozen<list<double>> MASKED WITH DEFAULT, u pair MASKED WITH DEFAULT, e tuple<int, text> MASKED WITH DEFAULT, w vector<float, 2> MASKED WITH DEFAULT, PRIMARY KEY (k, c))
INSERT INTO d (k, c, a_ascii, a_bigint, a_blob, a_boolean, a_date, a_decimal, a_double, a_duration, a_float, a_inet, a_int, a_smallint, a_text, a_time, a_timestamp, a_timeuuid, a_tinyint, a_uuid, a_varint, l, s, m, fl, u, e, w) VALUES (1, 1, 'a', 4, 0x00000001, true, '2024-03-05', 2.5, 2.5, 1h, 2.5, '10.0.0.1', 4, 4, 'é', '10:20:30', '2024-03-05 10:20:30Z', 00000001-29bb-11e5-b345-feff819cdc9f, 4, f23e4567-e89b-42d3-a456-426614174000, 4, [3, 1], {'a', 'b'}, {1: 'a'}, [1.5, 2], {x: 1}, (1, 'a'), [1, 2])
INSERT INTO d (k, c) VALUES (1, 2)

-- Grants.
CREATE ROLE «$ROLES» WITH PASSWORD = 'dummy-password' AND LOGIN = true
GRANT «UNMASK|SELECT_MASKED|UNMASK, SELECT_MASKED|ALL» ON «ALL KEYSPACES|KEYSPACE differential|p|ROLE d_plain|ALL ROLES» TO d_all ;; LIST ALL OF d_all ;; LIST «UNMASK|SELECT_MASKED» OF d_all ;; REVOKE «1» ON «2» FROM d_all ;; LIST ALL OF d_all
GRANT «SELECT|MODIFY» ON KEYSPACE differential TO «d_plain|d_guess|d_clear»
GRANT SELECT_MASKED ON KEYSPACE differential TO d_guess
GRANT UNMASK ON KEYSPACE differential TO d_clear
GRANT SELECT, UNMASK ON q TO d_table
GRANT ALL ON p TO d_all ;; REVOKE UNMASK ON p FROM d_all ;; GRANT CREATE ON KEYSPACE differential TO d_owner
LIST ALL PERMISSIONS«| ON p» OF «$ROLES»
SELECT * FROM system_auth.role_permissions WHERE role = '«$ROLES»'

-- What each role reads.
READS = * FROM p|* FROM p ~ page_rows=2|JSON * FROM p|DISTINCT k, z FROM p|v AS a, n + 1, cast(n AS text), to_json(v), blobAsText(textAsBlob(v)), mask_outer(v, 1, 0) FROM p|count(*), count(x), count(n), min(v), max(v), sum(n), avg(n) FROM p|k, sum(n) FROM p GROUP BY k|s[1], s[2], s[9], s[2..], m[1], m[..5] FROM p|u.x FROM p|collection_count(s), map_keys(m) FROM p|[n, o], (v, x), {n: v} FROM p|writetime(v), ttl(v), maxwritetime(n) FROM p|writetime(x), ttl(x) FROM p|writetime(s) FROM p|ttl(m) FROM p|writetime(m[1]) FROM p|writetime(u) FROM p|writetime(u.x) FROM p
READS += * FROM d|JSON * FROM d|* FROM g|* FROM counted|* FROM q|* FROM q ~ page_rows=2|JSON * FROM q|DISTINCT k FROM q ~ page_rows=2|token(k), o FROM q|k, count(*) FROM q GROUP BY k ~ page_rows=2|k, c, count(*) FROM q GROUP BY k, c|k, count(*) FROM q GROUP BY k, floor(c, 2)|* FROM q PER PARTITION LIMIT 2 ~ page_rows=1
READS += * FROM p WHERE k = 1|* FROM p WHERE k IN (1, 2) ORDER BY c DESC|k, c FROM p WHERE n = 1|k, c FROM p WHERE n = 7|k FROM p WHERE o = 1 ALLOW FILTERING|k, v FROM p WHERE v = 'value1' ALLOW FILTERING|k FROM p WHERE v = 'value1'|k FROM p WHERE z = 'static' ALLOW FILTERING|k FROM p WHERE s CONTAINS 2 ALLOW FILTERING|k FROM p WHERE m[1] = 'a' ALLOW FILTERING
READS += * FROM q WHERE k = 'ann'|* FROM q WHERE k = ? ~ 'ann'|* FROM q WHERE k IN ('ann', 'bob') ORDER BY c DESC|o FROM q WHERE k IN ('ann', 'bob') ORDER BY c DESC|* FROM q WHERE token(k) > 0|* FROM q WHERE c > 1 ALLOW FILTERING|* FROM q WHERE (c) > (1) ALLOW FILTERING|* FROM qv|* FROM qv WHERE o = 1 ~ page_rows=2|* FROM qv WHERE o = 1 ORDER BY k DESC|* FROM qv WHERE o = 1 AND k = 'ann'|JSON * FROM qv
WRITES = UPDATE p SET x = 1 WHERE k = 1 AND c = 1 IF o = 9|UPDATE p SET x = 1 WHERE k = 1 AND c = 1 IF v = 'guess'|INSERT INTO p (k, c) VALUES (1, 1) IF NOT EXISTS|DELETE FROM p WHERE k = 9 AND c = 1 IF EXISTS|UPDATE q SET v = 'value' WHERE k = 'ann' AND c = 1|UPDATE q SET v = 'a' WHERE k = 'ann' AND c = 1 IF o = 9
LOGIN d_plain:dummy-password
SELECT «$READS»
/* without UNMASK */ «$WRITES»
DESCRIBE TABLE p ;; $MASKS = 'q'
ALTER TABLE p ALTER v DROP MASKED
LOGIN d_guess:dummy-password
SELECT «$READS»
/* without UNMASK */ «$WRITES»
LOGIN d_clear:dummy-password
SELECT «$READS»
«$WRITES»
LOGIN d_table:dummy-password ;; /* with UNMASK on q */ SELECT * FROM «q|qv|p»
LOGIN d_owner:dummy-password ;; CREATE TABLE own (k int PRIMARY KEY, v text MASKED WITH DEFAULT) ;; LIST ALL OF d_owner
LOGIN d_all:dummy-password
SELECT * FROM p WHERE n = 1
ALTER TABLE p ALTER x «MASKED WITH DEFAULT|DROP MASKED»
CREATE MATERIALIZED VIEW pv AS SELECT k, c, v FROM p WHERE k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, k)
LOGIN
GRANT «SELECT|UNMASK» ON qv TO d_owner
DROP ROLE IF EXISTS «$ROLES»

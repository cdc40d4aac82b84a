-- The additions of Cassandra 6. They run with `--only six`, beside Cassandra 6.
CREATE TABLE between (k int, c int, d int, check int, t text, a ascii, b blob, e duration, s set<int>, m map<int, int>, f frozen<list<int>>, z int static, PRIMARY KEY (k, c, d)) WITH CLUSTERING ORDER BY (c DESC, d ASC)
INSERT INTO between (k, c, d, check, t, a, b, e, s, m, f, z) VALUES («1|2», «1|2|3», «1|2», «3», 'é😀«2»b', 'a«3»', 0x0«2», «2»d, {«2», «3»}, {«2»: «3»}, [«3»], «1»)
INSERT INTO between (k, c, d, t, f) VALUES («1|3», 4, 1, '', [])
RELATIONS = c BETWEEN 1 AND 2|c BETWEEN 2 AND 1|c between 1 + 1 and 3|c != 2|c NOT IN (1, 3)|c NOT IN ()|c != 1 AND c != 4|c > 1 AND c NOT IN (3)|c = 1 AND c != 2|c BETWEEN 1 AND 2 AND c > 0|d != 1|c = 1 AND d != 1|c != 1 AND d = 1|(c, d) BETWEEN (1, 2) AND (3, 1)|(c, d) != (1, 2)|(c, d) NOT IN ((1, 2), (3, 1))|c != 1 AND (c, d) != (2, 1)|c != null|c BETWEEN null AND 2
FILTERS = check != 1|check NOT IN (1)|check NOT IN ()|check BETWEEN 2 AND 9|z != 2|s NOT CONTAINS 2|s CONTAINS 1 AND s NOT CONTAINS 2|m NOT CONTAINS 1|m NOT CONTAINS KEY 2|m[1] != 1|f NOT CONTAINS 1|f != [1]|s != {1}|check NOT CONTAINS 1|s NOT CONTAINS KEY 1|e != 1d|t LIKE '%2b'|t LIKE '%😀%'|t LIKE 'é%'|t LIKE 'é'|t LIKE '%'|t LIKE '%%'|t LIKE ''|a LIKE '%1'|t LIKE 'é%' AND t LIKE '%1b'|t LIKE '%b' AND t > 'a'
SELECT k, c, d FROM between WHERE «k = 1 AND |»«$RELATIONS|$FILTERS»«| ALLOW FILTERING»
SELECT k, c, d FROM between WHERE k = 1 AND «$RELATIONS» ORDER BY c ASC LIMIT 3 ~ page_rows=2
SELECT k, c, d FROM between WHERE «k != 1|k NOT IN (1)|k BETWEEN 2 AND 3|token(k) BETWEEN token(1) AND token(3)|token(k) != 1»«| ALLOW FILTERING»
SELECT c FROM between WHERE k = 1 AND «c BETWEEN ? AND ?|c NOT IN (?, ?)|c != ? AND c != ?» ~ 1 2
SELECT c FROM between WHERE k = 1 AND c NOT IN ? ~ 0x000000010000000400000002
SELECT «length|octet_length|LENGTH»(«t|a|b|check|e|null|'é😀'») FROM between WHERE k = 1
SELECT c FROM between WHERE k = length('a') AND c = octet_length(«'é'|0x01|(smallint) 1»)
INSERT INTO between (k, c, d) VALUES (§00, 1, 1) ;; INSERT INTO between (k, c, d) VALUES (§00, 2, 1) ;; INSERT INTO between (k, c, d) VALUES (§00, 3, 2) ;; DELETE FROM between WHERE k = §00 AND «$RELATIONS» ;; SELECT c, d FROM between WHERE k = §00
UPDATE between SET check = 1 WHERE k = 1 AND «c = 1 AND d != 1|c = 1 AND d = 1 IF check BETWEEN 1 AND 2|c = 1 AND d = 1 IF check NOT IN (1)|c = 1 AND d = 1 IF s NOT CONTAINS 1»
CREATE MATERIALIZED VIEW v§ AS SELECT k, c, d FROM between WHERE k IS NOT NULL AND d IS NOT NULL AND «c BETWEEN 2 AND 3|c != 2|c NOT IN (1, 3)» PRIMARY KEY (d, k, c) ;; INSERT INTO between (k, c, d) VALUES (§00, 2, §00) ;; INSERT INTO between (k, c, d) VALUES (§00, 3, §00) ;; SELECT * FROM v§ WHERE d = §00
CREATE TABLE «|IF NOT EXISTS »c§ LIKE «between|differential.between|nothing|between WITH comment = 'a'|between WITH nothing = 1» ;; SELECT column_name, kind, type, clustering_order FROM system_schema.columns WHERE keyspace_name = 'differential' AND table_name = 'c§' ;; SELECT comment FROM system_schema.tables WHERE keyspace_name = 'differential' AND table_name = 'c§' ;; SELECT * FROM c§
CREATE TABLE «|IF NOT EXISTS »between LIKE between

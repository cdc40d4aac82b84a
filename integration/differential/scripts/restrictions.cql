-- Each relation beside each other one, with and without indexes, and the clauses that depend on them.
CREATE TABLE «plain|legacy|sai» (p int, q int, a int, b int, c frozen<map<int, int>>, z int static, v int, m map<int, int>, d duration, PRIMARY KEY ((p, q), a, b, c)) WITH CLUSTERING ORDER BY (a ASC, b DESC, c ASC)
CREATE INDEX ON legacy («q|b|z|v|keys(m)|values(m)|entries(m)»)
CREATE INDEX ON sai («q|b|z|v|keys(m)|values(m)|entries(m)») USING 'sai'
INSERT INTO «plain|legacy|sai» (p, q, a, b, c, z, v, m) VALUES («1|2», 1, «1|2», «1|2», {1: «4»}, 1, «3», {«3»: «4»})
OF_KEY = p = 1|p IN (1, 2)|p > 1|q = 1|q <= 1|token(p, q) > 0|token(p, q) <= 0|token(p, q) = token(1, 1)
OF_ROW = a = 1|a IN (1, 2)|a > 1|a <= 2|b = 1|b IN (1, 2)|b < 2|c = {1: 1}|c CONTAINS 1|c CONTAINS KEY 1|(a) = (1)|(a, b) = (1, 1)|(a, b) IN ((1, 1), (2, 2))|(a, b) > (1, 1)|(a, b) <= (2, 1)|(a) < (2)|(b) >= (1)|(b, c) = (1, {1: 1})|(b) IN ((1), (2))
OF_CELL = z = 1|v = 1|v > 1|v < 3|v IN (1, 2)|m CONTAINS 1|m CONTAINS KEY 1|m[1] = 1
SELECT * FROM plain WHERE «$OF_KEY|$OF_ROW|$OF_CELL» AND «$OF_KEY|$OF_ROW|$OF_CELL»«| ALLOW FILTERING»
SELECT * FROM plain WHERE p = 1 AND q = 1 AND «$OF_ROW|$OF_CELL» AND «$OF_ROW»«| ALLOW FILTERING»
SELECT * FROM «legacy|sai» WHERE «|p = 1 AND q = 1 AND »«$OF_KEY|$OF_ROW|$OF_CELL» AND «b = 1|q = 1|v = 1|m[1] = 1»«| ALLOW FILTERING»
SELECT * FROM plain WHERE p = 1 AND q = 1 AND «(b, a) = (1, 1)|(a, c) = (1, {})|(a, a) = (1, 1)|(a, v) = (1, 1)|(a, b) = (1)|(a, b) = (1, 1, 1)|(a, b) = 1|(a, b) != (1, 1)|(a, b) IN (1)|(a, b) IN ((1))|(a, b) IN ((1, null))|(a, b) > (1, null)|(a, b) CONTAINS 1|(a, b) LIKE 'a'|(a, b) IS NOT NULL|(a, nothing) = (1, 1)|(p, q) = (1, 1)|c[1] = 1|m = {1: 1}|m > {1: 1}|m IN ({1: 1})|m[1] > 1|m[1] IN (1)|m[null] = 1|m[1] = null|m CONTAINS null|m CONTAINS KEY null|v CONTAINS 1|v CONTAINS KEY 1|v[1] = 1|v = null|v > null|d > 1h|d = 1h|d IN (1h)|nothing = 1»«| ALLOW FILTERING»
SELECT * FROM plain WHERE «token(p) > 0|token(q, p) > 0|token(p, q, a) > 0|token(p, p) > 0|token(a) > 0|token(nothing) > 0|token(p, q) > null|token(p, q) > 'a'|token(p, q) > token(1)|token(p, q) > token(1, null)|token(p, q) > 1 AND token(p, q) < 0|token(p, q) >= 1 AND token(p, q) < 1|token(p, q) CONTAINS 1»
SELECT * FROM plain WHERE p IN (1, 2) AND q = 1 AND «token(p, q) > token(1, 1)|token(p, q) >= token(1, 1)|token(p, q) < token(1, 1)|token(p, q) <= token(2, 1) AND token(p, q) > 0|token(p, q) = token(2, 1)»
SELECT * FROM plain WHERE p = 1 AND q = 1 AND «(a, b) = ?|(a, b) > ?|(a, b) IN (?)|(a, b) IN ?|a IN ?» ~ «0x00000004000000010000000400000001|0x0000000400000001|0x0000000400000001ffffffff|0x000000010000001000000004000000010000000400000001|0x00000001ffffffff|0x00000000|null|unset»
SELECT «*|a, b|v|count(*)|JSON v|DISTINCT p, q|DISTINCT p, q, z|DISTINCT z|DISTINCT p|z|v + 1» FROM plain «|WHERE p = 1 AND q = 1 |WHERE p IN (1, 2) AND q = 1 |WHERE p = 1 AND q = 1 AND a = 1 |WHERE p = 1 AND q = 1 AND a IN (1, 2) »«|ORDER BY a DESC|ORDER BY b|ORDER BY a, b|ORDER BY a DESC, b ASC|ORDER BY b, a|ORDER BY a, c|PER PARTITION LIMIT 1|GROUP BY p, q|GROUP BY p, q, a ORDER BY a DESC LIMIT 3»
-- A full page has a paging state unless the LIMIT is reached.
SELECT «*|count(*)|DISTINCT p, q» FROM plain «|WHERE p = 1 AND q = 1 |WHERE p IN (1, 2) AND q = 1 |WHERE p = 1 AND q = 1 AND a = 1 AND b = 1 AND c = {1: 1} »«|GROUP BY p, q|GROUP BY p, q, a|GROUP BY p, q, a PER PARTITION LIMIT 1|GROUP BY p, q LIMIT 2|LIMIT 4|LIMIT 5|PER PARTITION LIMIT 2» ~ page_rows=«1|2|4»
SELECT p, count(*) FROM «legacy|sai» WHERE v = 1 GROUP BY p, q ~ page_rows=«1|2|3»
-- Aggregates over many partitions and reads over many tombstones warn.
SELECT «count(*)|max(v)» FROM plain «|WHERE p IN (1) AND q = 1|WHERE p IN (1, 2) AND q = 1|WHERE p IN () AND q = 1|WHERE token(p, q) > 0|WHERE p = 1 ALLOW FILTERING|WHERE p IN (1, 2) ALLOW FILTERING|WHERE v = 1 ALLOW FILTERING»
CREATE TABLE graves (k int, c int, v int, PRIMARY KEY (k, c))
DIGITS = 0|1|2|3|4|5|6|7|8|9
DELETE FROM graves WHERE k = 1 AND c IN (1«$DIGITS|10|11»«$DIGITS»0, 1«1»«2»1, 1«1»«2»2, 1«1»«2»3, 1«1»«2»4, 1«1»«2»5, 1«1»«2»6, 1«1»«2»7, 1«1»«2»8, 1«1»«2»9)
SELECT * FROM graves «|WHERE k = 1|WHERE k = 1 LIMIT 1|WHERE k = 1 AND c < 1500|WHERE k = 1 ORDER BY c DESC|WHERE k = 2»
-- The warning names the query, with a key of each kind of type.
TEN = (0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10)
CREATE TABLE g§ (k frozen<map<int, text>>, a int, b int, c int, PRIMARY KEY (k, a, b, c)) ;; DELETE FROM g§ WHERE k = {1: 'a', 2: 'b'} AND a IN $TEN AND b IN $TEN AND c IN $TEN ;; SELECT * FROM g§ WHERE k = {1: 'a', 2: 'b'}
CREATE TABLE g§ (k tuple<frozen<set<int>>, frozen<list<int>>, int, text>, a int, b int, c int, PRIMARY KEY (k, a, b, c)) ;; DELETE FROM g§ WHERE k = ({1, 2}, [1, 2], null) AND a IN $TEN AND b IN $TEN AND c IN $TEN ;; SELECT * FROM g§ WHERE k = ({1, 2}, [1, 2], null)
CREATE TABLE g§ (k frozen<pair>, a int, b int, c int, PRIMARY KEY (k, a, b, c)) ;; DELETE FROM g§ WHERE k = {x: 1} AND a IN $TEN AND b IN $TEN AND c IN $TEN ;; SELECT * FROM g§ WHERE k = {x: 1}
CREATE TABLE g§ (k vector<int, 2>, a int, b int, c int, PRIMARY KEY (k, a, b, c)) ;; DELETE FROM g§ WHERE k = [1, 2] AND a IN $TEN AND b IN $TEN AND c IN $TEN ;; SELECT * FROM g§ WHERE k = [1, 2]
-- The empty key has the lowest token, from which some programs begin a scan.
CREATE TABLE named (k text PRIMARY KEY, b blob) ;; INSERT INTO named (k, b) VALUES ('a', 0x) ;; INSERT INTO named (k) VALUES ('b')
SELECT k FROM named WHERE token(k) «>|>=|<|<=|=» «token('')|token(?) ~ 0x»
SELECT token(«''|blob_as_text(b)») FROM named
-- Two indexes beside each other, relations of several columns, tokens and orders.
SELECT * FROM «legacy|sai» WHERE «v = 1 AND z = 1|v = 1 AND m CONTAINS 1|(b) = (1)|(a, b) = (1, 1)|a = 1 AND b = 1|token(p, q) > 0 AND q = 1|token(p, q) > 0 AND p = 1 AND q = 1 AND v = 1|p IN (1, 2) AND q = 1 AND v = 1|(a, b) IN ((1, 1)) AND v = 1»«| ALLOW FILTERING| ORDER BY a DESC»

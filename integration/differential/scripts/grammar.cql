-- Each rule of the grammar, with the faults that the parser finds by itself.
CREATE TABLE g (k int, c int, v int, t text, l list<int>, s set<int>, m map<text, int>, u pair, PRIMARY KEY (k, c))
INSERT INTO g (k, c, v, t, l, s, m, u) VALUES (1, 1, 2, 'a', [1, 2], {1, 2}, {'a': 1, 'b': 2}, {x: 1, y: 'b'})
«SELECT * FROM g;|SELECT * FROM g;;|select * FROM "g"|SELECT * FROM differential.g|SELECT * FROM "differential"."g"|SELECT * FROM G»
«| |;|SELECT|SELECT *|SELECT * FROM|SELECT * FROM g WHERE|SELECT * FROM g g|SELECT * FROM g; SELECT * FROM g|SELEC * FROM g»
SELECT * FROM g «/* a */|-- a|// a|/* a|'a|"a|$$a|#|WHERE k = 1 OR k = 2|WHERE k = 1 AND|LIMIT|LIMIT 1.5|LIMIT 'a'|LIMIT -1|LIMIT 0|LIMIT 2147483648|ALLOW»
SELECT * FROM «?|?.g|differential.?|""|nowhere.g|nothing|'g'|select|g.g.g»
SELECT «k,|k k|k AS|k AS select|k AS "select"|k AS key|*, k|"K"|""|k AS "a""b"» FROM g
SELECT «json|distinct|json json|distinct distinct|json distinct k|distinct json k|json *|distinct *|json, distinct|json AS j» FROM g
SELECT «count(*)|count(1)|COUNT(k)|count(null)|count()|count(k, c)|count(*) AS n|count(*), max(v)|system.count(v)|system.count(*)|count_rows()|countRows()|system.count_rows()|count_rows(k)» FROM g WHERE k = 1
SELECT «(v)|((v))|(v, t)|((v, t), k)|(v + 1) * 2|v + 1 * 2|-v|- - v|-(v)|v -1|v- 1|1 - v|v % 2|v / 0|v * v - v|+v» FROM g
SELECT «1|1.5|'a'|true|0x01|1h|null|?|NaN|[1]|{1}|{1: 2}|(1, 2)|{x: 1}|[]|{}|f23e4567-e89b-42d3-a456-426614174000» FROM g
SELECT «(int) 1|(text) 'a'|(int) 'a'|(int) v|(bigint) v|(int) null|(list<int>) [v, 1]|(set<int>) {v, 1}|(map<text, int>) {t: v}|(map<text, int>) {'a': v, t: 1}|(pair) {x: v, y: t}|(pair) {x: v}|(pair) {z: v}|(pair) {x: t}|(frozen<pair>) {x: 1}|(tuple<int, text>) (v, t)|(tuple<int>) (v)|(tuple<int>) (v, t)|(vector<int, 2>) [v, k]|(vector<int, 2>) [v]|(list<int>) []|(set<int>) {}|(map<int, int>) {}|(list<int>) {}|(int) [v]|(int) {v}|(int) {v: v}|(int) (v, v)|(int) (v)|(list<text>) [v]|(map<int, int>) {t: v}|(nothing) 1» FROM g
SELECT «[v, k]|[v, t]|[v, 1]|[1, v]|{v, k}|{v, t}|{t: v}|{v: v, k: k}|{'a': v}|{t: 1}|[l, l]|[[v]]|{(v, t)}|[u]|(l, s, m, u)|[max(v), min(v)]|{max(v)}|{max(t): min(v)}|(max(v), min(t))|(pair) {x: max(v)}|(vector<int, 1>) [max(v)]|[ttl(v)]|(ttl(v), writetime(v) * 0)» FROM g WHERE k = 1
SELECT «u.x|u.z|u.x.x|v.x|(u).x|u."x"|m['a']|m['z']|m[1]|m['a'..]|m[..'a']|m['a'..'b']|m['b'..'a']|m[..]|s[1]|s[1..2]|s[3..]|l[0]|l[0..1]|v[1]|v[1..]|u[1]|m['a'][1]|m['a'..]['b']|s[1..][..1]|max(u).x|max(m['a'])|max(s[1..])|max(m)['a']|max(s)[1..]|max(u.x)|(m)['a']|m[t]» FROM g WHERE k = 1
SELECT «ttl|maxwritetime|writetime»(«k|c|1|v + 1|nothing|v, t||l[0]|abs(v)») FROM g WHERE k = 2
SELECT ttl(«v|l|s|m|u|u.x|u.z|m['a']|m['z']|m['a'..]|m[..'a']|s[1]|s[2..]|s[5..]|v[1]|(v)») FROM g
SELECT «writetime|maxwritetime»(«v|l|s|m|u|u.x|m['a']|m['a'..]|s[1]|s[2..]») FROM g WHERE k = 2
SELECT «cast(v AS text)|cast(v AS int)|cast(v AS list<int>)|cast(l AS text)|cast(1 AS text)|cast(v)|cast(cast(v AS text) AS ascii)|cast(count(*) AS int)|cast(v + 1 AS double)|cast(v AS pair)|cast(null AS int)|cast(v AS varchar)|cast(v AS counter)» FROM g WHERE k = 1
SELECT «nothing(v)|differential.nothing(v)|differential.abs(v)|system.abs(v)|"abs"(v)|"ABS"(v)|ABS(v)|system.token(k)|token(k)|token()|token(t)|token(k, c)|max(max(v))|abs(max(v))|max(abs(v))|max(v) + v|a_b_s(v)|to_json(v)|tojson(v, v)» FROM g WHERE k = 1
SELECT * FROM g WHERE «(k = 1)|((k = 1)) AND (c > 0)|k = 1 AND (c) = (1)|k = 1 AND (c) IN ((1), (2))|k = 1 AND (c) IN ()|k = 1 AND c IN ()|k != 1|k IS NOT NULL|k IS NULL|k = 1 AND c IS NOT NULL|t LIKE 'a%'|t LIKE '%a'|t LIKE '%a%'|t LIKE 'a'|t LIKE '%'|k LIKE 1|expr(i, 'a')|k = c|1 = k|u.x = 1|k = 1 AND c BETWEEN 1 AND 2|k NOT IN (1)|k IN 1|k IN (1,)|k == 1|k <> 1|token(k) IN (1)|token(k) != 1|(k) = (1)|(k, c) = (1, 1)»
SELECT * FROM g WHERE k = 1 «ORDER BY c|ORDER BY c ASC|ORDER BY c DESC|ORDER BY c, c|ORDER BY c ASC, c DESC|ORDER BY k|ORDER BY v|ORDER BY nothing|ORDER BY|ORDER BY c ANN OF [1]|ORDER BY abs(c)|LIMIT 1 PER PARTITION LIMIT 1|PER PARTITION LIMIT 1 LIMIT 1 ALLOW FILTERING|GROUP BY|ORDER BY c GROUP BY c»
INSERT INTO g «(k, c) VALUES (1)|(k) VALUES (1, 2)|() VALUES ()|(k, c, c) VALUES (1, 2, 2)|(k, c, v, v) VALUES (1, 2, 2, 2)|(k, c, nothing) VALUES (1, 2, 3)|(k, v) VALUES (1, 2)|(c, v) VALUES (1, 2)|VALUES (1, 2)|(k, c, v) VALUES (1, 2, v)|(k, c, l[0]) VALUES (1, 2, 3)|(k, c) VALUES (1, 2) IF EXISTS|(k, c) VALUES (1, 2) IF v = 1|(k, c) VALUES (1, 2) USING TTL 0 IF NOT EXISTS»
INSERT INTO g (k, c) VALUES (3, §) USING «TTL 0|TIMESTAMP 1|TIMESTAMP -1|TTL 0 AND TIMESTAMP 1|TIMESTAMP 1 AND TTL 0|TTL 1 AND TTL 0|TIMESTAMP 1 AND TIMESTAMP 2|TTL -1|TTL 630720001|TTL 1.5|TTL null|TIMESTAMP 9223372036854775808|TIMESTAMP -9223372036854775808|TTL 0 TIMESTAMP 1|TTL 0, TIMESTAMP 1|CONSISTENCY ONE»
INSERT INTO g JSON '{"k": 4, "c": 1}'«| DEFAULT NULL| DEFAULT UNSET| DEFAULT| IF NOT EXISTS| DEFAULT UNSET IF NOT EXISTS USING TTL 0»
UPDATE g SET «v = v + 1|v = v - 1|v = v -1|v = t + 1|v = 1 + v|v = v|v = v * 2|l = s + [1]|l = [1] + s|l = [1] - l|l = l + [1] + [2]|l += [3]|l -= [3]|s = {1} + s|m = {'a': 1} + m|v[0] = 1|s[1] = 1|u[1] = 1|v.x = 1|l.x = 1|u.z = 1|u = u + {x: 1}|k = 1|c = 1|c = c + 1|nothing = 1|v = 1, v = 1|v = 1, v = 2|l = [1], l = l + [2]|l[0] = 1, l = [1]|u.x = 1, u.y = 'a'|u.x = 1, u = null|v|v = 1,|l = l -1|l = l + 1|m = m - {'a': 1}|m = m - ['a']|s = s + [1]|l = l + {1}|s = s + {}|m = m + {}|m = m - {}» WHERE k = 5 AND c = 1
UPDATE g SET v = 1«| WHERE k = 5| WHERE c = 1| WHERE k = 5 AND c > 1| WHERE k > 5 AND c = 1| WHERE token(k) = 1 AND c = 1| WHERE k = 5 AND c = 1 AND v = 1| WHERE k = 5 AND (c) = (1)| WHERE k = 5 AND (c) IN ((1))| WHERE k = 5 AND c = 1 AND c = 1| WHERE k = 5 AND c = 1 AND expr(i, 'a')| WHERE k = 5 AND c = 1 AND l CONTAINS 1| WHERE k = 5 AND c CONTAINS 1| WHERE k = 5 AND c = 1 AND m['a'] = 1| WHERE k = 5 AND c != 1| WHERE k = 5 AND c = 1 ALLOW FILTERING| WHERE k = 5 AND c = 1 IF NOT EXISTS| WHERE k = 5 AND c = 1 IF| WHERE k = 5 AND c = 1 IF EXISTS AND v = 1»
UPDATE g SET v = 2 WHERE k = 1 AND c = 1 IF «l[0]|m['a']|u.x|v|l|m» «CONTAINS 1|CONTAINS KEY 'a'|LIKE 'a'|IS NOT NULL|IN ()|IN (null)|!= null|> null|= null»
UPDATE g SET v = 2 WHERE k = 1 AND c = 1 IF «k = 1|c = 1|nothing = 1|s[1] = 1|v[1] = 1|v.x = 1|u.z = 1|l[-1] = 1|l[9] = null|l['a'] = 1|m[null] = 1|(v) = (1)|token(k) = 1|v = v|v = 1 AND v = 2|v = 1 OR v = 2»
DELETE «v|v, t|v, v|l[0]|l[9]|s[1]|m['a']|m[1]|u.x|u.z|v[0]|v.x|k|c|nothing|*|v,|u[1]|l[0], l» FROM g WHERE k = 6 AND c = 1
DELETE FROM g«| USING TTL 1 WHERE k = 6| USING TIMESTAMP 1 WHERE k = 6| USING TIMESTAMP 1 AND TIMESTAMP 2 WHERE k = 6| WHERE c = 1| WHERE k = 6 AND v = 1| WHERE token(k) > 1| WHERE k = 6 IF EXISTS| WHERE k = 6 AND c > 1 IF EXISTS| WHERE k = 6 AND c = 1 IF NOT EXISTS| WHERE k = 6 AND c = 1 IF v = 1| WHERE k = 6 IF v = 1| WHERE k IN (6, 7) AND c = 1 IF EXISTS| WHERE k = 6 AND c IN (1, 2) IF v = 1| WHERE k = 6 AND c > 2 AND c < 1»
BEGIN «|UNLOGGED |COUNTER |LOGGED »BATCH «|USING TIMESTAMP 1 |USING TTL 1 »«|INSERT INTO g (k, c) VALUES (7, 1) |DELETE FROM g WHERE k = 7; UPDATE g SET v = 1 WHERE k = 8 AND c = 1; |SELECT * FROM g; |DELETE FROM g USING TIMESTAMP 2 WHERE k = 7 »APPLY BATCH
«USE differential|USE "differential"|USE nowhere|USE|USE 'differential'|USE ?»
TRUNCATE «g|TABLE g|COLUMNFAMILY differential.g|nothing|nowhere.g|TABLE|system.local|system_views.clients»
-- Words that are keywords and names at once.
WORDS = key|ttl|writetime|maxwritetime|count|json|distinct|cast|as|type|values|static|frozen|tuple|list|map|filtering|exists|custom|trigger|like|per|partition|group|function|aggregate|language|role|user|users|password|login|options|all|keys|contains|internals|only|cluster|tables|types|compact|storage|clustering|text|int|date|time|duration|counter|vector|ann|masked|unmask|identity|default|unset|mbean|replace|hashed|access|datacenters|cidrs|timeout|bypass|cache|expr|view|materialized|is|token|schema|index|full|entries|nan|true|set|of|on|to
CREATE TABLE words§ (k int PRIMARY KEY, «$WORDS» int) ;; UPDATE words§ SET «1» = 1 WHERE k = 1 IF «1» = null ;; SELECT «1», k AS «1» FROM words§ WHERE «1» = 1 ALLOW FILTERING
CREATE TYPE «$WORDS|byte|complex|enum|interval|macaddr|bitstring» («1» int) ;; DROP TYPE «1»
-- Statements about features that Kula lacks. None of them creates anything in Cassandra either.
DROP «MATERIALIZED VIEW|FUNCTION|AGGREGATE» «IF EXISTS |»«nothing|differential.nothing|nowhere.nothing»
DROP «FUNCTION|AGGREGATE» «IF EXISTS |»nothing(«|int|int, frozen<list<text>>»)
DROP MATERIALIZED VIEW «IF EXISTS |»g
DROP TRIGGER «IF EXISTS |»nothing ON «g|nothing|nowhere.g»
ALTER MATERIALIZED VIEW «IF EXISTS |»nothing WITH comment = 'a'
CREATE MATERIALIZED VIEW «IF NOT EXISTS |»v AS SELECT «*|k, c» FROM nothing WHERE k IS NOT NULL AND c IS NOT NULL PRIMARY KEY («c, k|(c, k)»)«| WITH CLUSTERING ORDER BY (k DESC) AND comment = 'a'»
CREATE «OR REPLACE |»FUNCTION «IF NOT EXISTS |»nowhere.f(a int, b text) «CALLED|RETURNS NULL» ON NULL INPUT RETURNS int LANGUAGE java AS 'return a;'
CREATE «OR REPLACE |»AGGREGATE «IF NOT EXISTS |»a(int) SFUNC nothing STYPE int«| FINALFUNC nothing INITCOND 0»
CREATE TRIGGER «IF NOT EXISTS |»t ON nothing USING 'a.B'
ALTER TABLE «IF EXISTS |»nothing ALTER «IF EXISTS |»v «MASKED WITH DEFAULT|MASKED WITH mask_inner(1, null)|DROP MASKED»
CREATE TABLE masked (k int PRIMARY KEY, v text MASKED WITH «DEFAULT|mask_null()»)
ALTER TABLE «g|IF EXISTS nothing» DROP COMPACT STORAGE

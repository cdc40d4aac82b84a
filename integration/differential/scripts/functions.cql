-- Each native function with each type, with null, and with literals and markers in place of columns.
COLUMNS = a_ascii|a_bigint|a_blob|a_boolean|a_date|a_decimal|a_double|a_duration|a_float|a_inet|a_int|a_smallint|a_text|a_time|a_timestamp|a_timeuuid|a_tinyint|a_uuid|a_varint|l|s|m|fl|u|e|w
TYPES = ascii|bigint|blob|boolean|counter|date|decimal|double|duration|float|inet|int|smallint|text|varchar|time|timestamp|timeuuid|tinyint|uuid|varint
NUMBERS = tinyint|smallint|int|bigint|varint|float|double|decimal
CREATE TABLE f (k int, c int, a_ascii ascii, a_bigint bigint, a_blob blob, a_boolean boolean, a_date date, a_decimal decimal, a_double double, a_duration duration, a_float float, a_inet inet, a_int int, a_smallint smallint, a_text text, a_time time, a_timestamp timestamp, a_timeuuid timeuuid, a_tinyint tinyint, a_uuid uuid, a_varint varint, l list<int>, s set<text>, m map<int, text>, fl frozen<list<double>>, u pair, e tuple<int, text>, w vector<float, 2>, PRIMARY KEY (k, c))
INSERT INTO f (k, c, a_ascii, a_bigint, a_blob, a_boolean, a_date, a_decimal, a_double, a_duration, a_float, a_inet, a_int, a_smallint, a_text, a_time, a_timestamp, a_timeuuid, a_tinyint, a_uuid, a_varint, l, s, m, fl, u, e, w) VALUES (1, «1|2», 'a', 4, 0x00000001, true, '2024-03-05', 2.5, 2.5, 1h, 2.5, '10.0.0.1', 4, 4, 'é', '10:20:30', '2024-03-05 10:20:30Z', 00000001-29bb-11e5-b345-feff819cdc9f, 4, f23e4567-e89b-42d3-a456-426614174000, 4, [3, 1], {'a', 'b'}, {1: 'a'}, [1.5, 2], {x: 1}, (1, 'a'), [1, 2])
INSERT INTO f (k, c) VALUES (1, 3)
FUNCTIONS = abs|exp|log|log10|round|to_date|todate|to_timestamp|totimestamp|to_unix_timestamp|tounixtimestamp|min_timeuuid|mintimeuuid|max_timeuuid|maxtimeuuid|dateof|unixtimestampof|to_json|tojson|from_json|token|map_keys|map_values|collection_count|collection_min|collection_max|collection_sum|collection_avg|count|min|max|sum|avg|-
SELECT «$FUNCTIONS»(«$COLUMNS|1|1.5|'2024-03-05'|null|[1, 2]|{1, 2}|{1: 2}|[]|{}|(1, 2)||a_int, a_int») FROM f WHERE k = 1
SELECT «$FUNCTIONS»(?) FROM f WHERE k = 1 ~ null
SELECT «count|min|max|sum|avg»(«$COLUMNS») FROM f WHERE k = 2
SELECT c, «count|min|max|sum|avg»(«$COLUMNS») FROM f WHERE k = 1 GROUP BY c
SELECT cast(«$COLUMNS» AS «$TYPES») FROM f WHERE k = 1
SELECT «$TYPES»_as_blob(«a_int|a_text|a_bigint|a_timeuuid|null|1|'a'») FROM f WHERE k = 1
SELECT blob«_as_|as»«$TYPES»(«a_blob|0x|0x01|0x0000000000000001|0xff») FROM f WHERE k = 1
SELECT «mask_null|mask_default|mask_hash»(a_text) FROM f WHERE k = 1
CREATE TABLE n (k int, c int, n counter, PRIMARY KEY (k, c)) ;; UPDATE n SET n = n + 4 WHERE k = 1 AND c IN (1, 2)
SELECT «$FUNCTIONS|counter_as_blob|bigint_as_blob|ttl»(n) FROM n WHERE k = 1
SELECT cast(n AS «$TYPES») FROM n WHERE k = 1
SELECT n «+|-|*|/|%» «n|c|1|1.5» FROM n WHERE k = 1
CREATE TABLE of_«$NUMBERS» (k int PRIMARY KEY, l list<«1»>, s frozen<set<«1»>>) ;; INSERT INTO of_«1» (k, l, s) VALUES (1, [1, 2, 6], {}) ;; SELECT collection_sum(l), collection_avg(l), collection_min(l), collection_max(l), collection_sum(s), collection_avg(s), collection_min(s), collection_count(s) FROM of_«1»
SELECT count(«now|uuid|current_timestamp|currenttimestamp|current_date|currentdate|current_time|currenttime|current_timeuuid|currenttimeuuid»()) FROM f WHERE k = 1
SELECT floor(«a_timestamp|a_timeuuid|a_date|a_time|a_int|null», «1h|1d|1mo|0s|-1h|1ns|25h|a_duration|null|1»«|, '2020-01-01'|, '2030-01-01'|, null») FROM f WHERE k = 1
SELECT similarity_«cosine|euclidean|dot_product»(«w, w|w, [1, 2]|[1, 2], w|[1, 2], [3, 4]|w, [1]|w, null|null, null|w, l|l, l|w|w, [0, 0]|w, fl») FROM f WHERE k = 1
SELECT «a_timestamp|a_date|a_time|a_timeuuid|a_duration» «+|-» «1d|1h|1mo|1ns|-1y|a_duration|1|null» FROM f WHERE k = 1
SELECT «a_text|a_ascii|'x'» + «a_text|a_ascii|'y'|1|null|a_blob» FROM f WHERE k = 1
SELECT «a_int|a_decimal|a_double|a_varint» «/|%» «0|0.0» FROM f WHERE k = 1
-- A function in the place of a value takes the column's type into account.
UPDATE f SET «a_int|a_bigint|a_double|a_decimal|a_text|a_timestamp|a_date|a_timeuuid|a_uuid|a_blob|l|s» = «abs(-1)|abs(-1.5)|round(1.5)|1 + 1|1 + 1.5|1 / 2|-(1)|'a' + 'b'|to_timestamp('2024-03-05')|to_date('2024-03-05')|to_unix_timestamp('2024-03-05')|min_timeuuid(0)|max_timeuuid('2024-03-05')|to_date(min_timeuuid(0))|'2024-03-05' + 1d|token(1)|int_as_blob(1)|collection_max([1, 2])|collection_count({1})|map_keys({'a': 1})|map_values({'a': 1})|to_json(1)|to_json((int) 1)|max(1)|count(1)|CAST(1 AS text)|CAST(1.5 AS int)|CAST('a' AS int)|nothing()|ttl(1)» WHERE k = 3 AND c = § ;; SELECT «1» FROM f WHERE k = 3 AND c = §
UPDATE f SET «a_int|a_double|a_timestamp|a_text» = «abs(?)|? + ?|-?|? * 2|to_timestamp(?)|collection_max(?)|to_json(?)|CAST(? AS int)» WHERE k = 4 AND c = 1 ~ way=prepared
-- Logarithms of numbers with many digits, and averages that meet an infinity.
CREATE TABLE digits (k int PRIMARY KEY, d decimal, v varint, x double, y float)
UPDATE digits SET d = «0|1|-1|2|10|100|0.001|1.000|-2.5|123.456|1e-40|70|1.2345678901234567890123456789012345678901» WHERE k = § ;; SELECT «exp|log|log10»(d) FROM digits WHERE k = §
UPDATE digits SET v = «0|1|-1|10|60|999|1000|123456789012345678901234567890» WHERE k = § ;; SELECT «log|log10»(v) FROM digits WHERE k = §
UPDATE digits SET v = «0|1|-1|10|60» WHERE k = § ;; SELECT exp(v) FROM digits WHERE k = §
UPDATE digits SET x = «Infinity|1e308|1», y = «Infinity|3e38» WHERE k IN (§, -§) ;; SELECT sum(x), avg(x), sum(y), avg(y) FROM digits WHERE k IN (§, -§)
SELECT floor(a_timestamp, «1mo1d|1y2h|2mo1d1ms», '2020-01-31') FROM f WHERE k = 1
-- Parts of compound selectors, and compound selectors as arguments.
SELECT «((pair) {x: a_int, y: a_text}).x|((map<int, text>) {a_int: a_text})[4]|((set<int>) {a_int})[1..]|to_json((pair) {x: a_int})|to_json({a_int: a_text})|to_json([a_int, c])|to_json((a_int, a_text))|collection_max([a_int, c])|collection_count({a_int, c})|map_keys({a_int: a_text})|similarity_cosine(w, [a_float, a_float])|(frozen<vector<int, 1>>) [c]|m[1], m[0..2]|{c: a_text, c: a_ascii}|[a_int, a_int + 1]|{a_text: a_int}|{'it''s': 1}|s['it''s']|s['a''b'..]» FROM f WHERE k = 1«| AND c = 1»
UPDATE f SET «a_int|a_text» = «collection_count|collection_max|to_json»(«{1: (1, 'a')}|[(1, 2)]|{(int) 1: (int) 2}|[(int) 1]|{(int) 1}|((int) 1, (int) 2)|[[1], [2]]|[1, 2.5]») WHERE k = 5 AND c = § ;; SELECT «1» FROM f WHERE k = 5 AND c = §

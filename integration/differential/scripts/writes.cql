-- Conditions, batches, counters and JSON where they meet.
CREATE TABLE ids (id uuid, at timeuuid, n int, l list<int>, PRIMARY KEY (id, at))
KNOWN = 00000001-29bb-11e5-b345-feff819cdc9f
«INSERT INTO ids (id, at, n) VALUES (uuid(), now(), 1) IF NOT EXISTS|INSERT INTO ids (id, at, n) VALUES (now(), $KNOWN, 1) IF NOT EXISTS|UPDATE ids SET n = 1, l = l + [1] WHERE id = uuid() AND at = now() IF n = null|UPDATE ids SET n = 1 WHERE id = $KNOWN AND at = now() IF n = null|DELETE FROM ids WHERE id = uuid() AND at = now() IF EXISTS|UPDATE ids SET n = 1 WHERE id IN (uuid()) AND at = now() IF n = null|INSERT INTO ids (id, at) VALUES (uuid(), now()) IF NOT EXISTS; INSERT INTO ids (id, at) VALUES (uuid(), now())» ~ way=«simple|prepared|logged»
SELECT count(*), sum(n) FROM ids
CREATE TABLE s (k int, c int, z int static, stock int, price decimal, note text, a ascii, b blob, d duration, at timestamp, l list<int>, f frozen<list<int>>, PRIMARY KEY (k, c))
ROW = INSERT INTO s (k, c, z, stock, price, note, a, b, d, at, l, f) VALUES (§, 1, 5, 10, 1.5, 'a', 'a', 0x01, 1h, 0, [1], [1]) USING TIMESTAMP 1
$ROW ;; UPDATE s SET «stock += 2, price = price + 0.25, note = note + 'z'|stock = stock-3|stock = stock - 3|stock -= 3|stock = 1 + stock|stock += 2147483647|stock += 1.5|stock += 1, stock += 2|stock += 1, stock = 2|z += 1|z += 1, stock += 1|a += 'b'|a += 'é'|note = 'z' + note|note -= 'a'|b += 0x02|d += 1h|at += 1h|at += 1|f += [2]|stock += null|note += null|note += ''» WHERE k = § AND c = «1|2» «IF EXISTS|IF stock != 3|IF z = 5» ;; SELECT * FROM s WHERE k = §
$ROW ;; UPDATE s SET stock += 1 WHERE k = § AND c = 1 IF EXISTS; «UPDATE s SET stock += 2 WHERE k = § AND c = 1 IF EXISTS|UPDATE s SET price += 2 WHERE k = § AND c = 1|UPDATE s SET z += 2 WHERE k = § IF z = 5|DELETE FROM s WHERE k = § AND c > 0» ~ way=logged ;; SELECT * FROM s WHERE k = §
$ROW ;; UPDATE s USING TTL 100000 SET stock += 1 WHERE k = § AND c = 1 IF EXISTS ;; SELECT stock, ttl(stock), ttl(price) FROM s WHERE k = §
-- Conditional writes beside timestamps of another unit. Cassandra's own clock is below them all.
INSERT INTO s (k, c, stock) VALUES (§, 1, 1) USING TIMESTAMP «1798599000000000000|9223372036854775807|1798599000000» ;; UPDATE s SET l = l + [0], note = 'a' WHERE k = § AND c = 1 IF stock = 1 ;; UPDATE s SET l = «l + [1, 2]|[1, 2] + l» WHERE k = § AND c = 1 IF stock = 1 ;; UPDATE s SET l = «l + [3]|[3] + l» WHERE k = § AND c = 1 IF EXISTS ;; UPDATE s USING TIMESTAMP 4000000000000000 SET note = 'b' WHERE k = § AND c = 1 ;; SELECT l, note FROM s WHERE k = §
CREATE TABLE n (k int, c int, z counter static, n counter, PRIMARY KEY (k, c))
«UPDATE n SET n = n + 1|UPDATE n SET n = n -1|UPDATE n SET n = n - -1|UPDATE n SET n += 1, n += 2|UPDATE n SET n -= 1, z += 1|UPDATE n SET n = 1|UPDATE n SET n = null|UPDATE n SET n = z + 1|UPDATE n SET n = 1 + n|UPDATE n SET n = n + 1.5|UPDATE n SET n = n - -9223372036854775808|UPDATE n USING TTL 1 SET n += 1|UPDATE n USING TIMESTAMP 1 SET n += 1|DELETE n FROM n|DELETE FROM n|DELETE FROM n USING TIMESTAMP 1» WHERE k = § AND c = 1«| IF EXISTS| IF n = 1» ;; SELECT * FROM n WHERE k = §
INSERT INTO n «(k, c, n) VALUES (1, 1, 1)|(k, c) VALUES (1, 1)|JSON '{"k": 1, "c": 1}'»
STEPS = UPDATE n SET n += 1 WHERE k = § AND c = 1|DELETE FROM n WHERE k = § AND c = 2|UPDATE s SET stock = 1 WHERE k = § AND c = 1|UPDATE s USING TIMESTAMP 5 SET stock = 2 WHERE k = § AND c = 2|UPDATE s SET stock = 3 WHERE k = § AND c = 3 IF stock = null|INSERT INTO s (k, c) VALUES (§, 3) IF NOT EXISTS|DELETE FROM s WHERE k = § AND c = 3 IF EXISTS|UPDATE s SET z = 1 WHERE k = § IF z = null|UPDATE s SET z = 1 WHERE k IN (§, -§)|UPDATE s SET stock = 1 WHERE k = § AND c IN (4, 5)|DELETE FROM ids WHERE id = $KNOWN
BEGIN «|UNLOGGED |COUNTER »BATCH «|USING TIMESTAMP 7 »«$STEPS»; «$STEPS» APPLY BATCH
«$STEPS»; «$STEPS» ~ way=«logged|unlogged|counter»
«|SELECT * FROM s|TRUNCATE s|BEGIN BATCH APPLY BATCH|USE differential|nonsense» ~ way=logged
BEGIN «|UNLOGGED »BATCH DELETE FROM s WHERE k IN (-1, -2, -3, -4, -5, -6, -7, -8, -9, -10«|, -11») APPLY BATCH
BEGIN BATCH USING TIMESTAMP ? INSERT INTO s (k, c) VALUES (?, 1) APPLY BATCH ~ «5L|null|unset|1» §
BEGIN BATCH INSERT INTO s (k, c) VALUES (?, 1); DELETE FROM ids WHERE id = ? APPLY BATCH ~ § 0x0000000129bb11e5b345feff819cdc9f
-- Values by name, and too few or too many.
SELECT * FROM s WHERE k = «:k AND c = :c|? AND c = ?|:c AND c = :k|:k AND c = :k|:"K" AND c = :c» ~ 1 2 names=«k,c|c,k|k,other» way=«simple|prepared»
SELECT * FROM s WHERE k = ? ~ «|1 1» way=«simple|prepared»
SELECT * FROM s WHERE k = 0 ~ 1 way=«simple|prepared»
INSERT INTO s JSON «'{"k": §, "c": 1, "nothing": 1}'|'{"k": §}'|'{"k": §, "z": 1}'|'{"k": null, "c": 1}'|'{"K": §, "C": 1}'|'{"k": §, "c": 1, "\"note\"": "a"}'|'{"k": §, "c": 1, "c": 2}'|'null'|'[]'|''|'{'|null|1» ;; SELECT * FROM s WHERE k = §
INSERT INTO s JSON «?|:row»«| DEFAULT UNSET| IF NOT EXISTS» ~ «'{"k":§,"c":1}'|null|unset|'x'»
-- Values whose bytes are wrong for their type.
CREATE TABLE bytes (k int PRIMARY KEY, l list<int>, s set<int>, m map<int, int>, fl frozen<list<int>>, fs frozen<set<int>>, fm frozen<map<int, int>>, u pair, fu frozen<pair>, e tuple<int, text>, w vector<int, 2>, wt vector<text, 2>)
UPDATE bytes SET «l|s|m|fl|fs|fm|u|fu|e|w|wt» = ? WHERE k = § ~ «0x00000000|0x00000001|0xffffffff|0x00000001ffffffff|0x000000010000000400000001|0x00000001000000040000000100|0x000000010000000101|0x0000000200000004000000020000000400000001|0x0000000100000004000000020000000400000001|0x0000000400000001|0x00000004000000010000000161|0x0000000400000001000000016100000000|0x01610162» ;; SELECT * FROM bytes WHERE k = §
UPDATE bytes SET «l|s|m|fl|fs|fm|u|fu|e|w|wt» = «[]|{}|[null]|{null}|{1: null}|{null: 1}|[1, 'a']|{1, 'a'}|{1: 'a'}|{'a': 1}|{x: 'a'}|{z: 1}|{x: 1, x: 2}|{y: null}|(1)|(1, 2)|(1, 'a', 3)|(null, null)|['a', 'b']|['a', null]|[1, 2, 3]|[[1]]|{2, 1, 2}|1» WHERE k = § ;; SELECT * FROM bytes WHERE k = §
-- Batches of counters over two tables, and large batches.
CREATE TABLE o (k int PRIMARY KEY, n counter) ;; BEGIN COUNTER BATCH UPDATE o SET n += 1 WHERE k = 1; UPDATE n SET n += 1 WHERE k = 1 AND c = 1; UPDATE o SET n += 2 WHERE k = 1 APPLY BATCH ;; SELECT * FROM o
LONG = 0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789
LONG = $LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG
LONG = $LONG$LONG$LONG
BEGIN «|UNLOGGED »BATCH UPDATE s SET note = '$LONG' WHERE k = 1 AND c = 1; UPDATE s SET note = '«|$LONG|$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG$LONG»' WHERE k = «1|2» AND c = 2 APPLY BATCH
-- Conditions on parts of frozen and missing values.
INSERT INTO bytes (k, m, fm, fs, fl, fu, u) VALUES (-1, {1: 1, 2: 2}, {1: 1}, {1}, [1], {x: 1}, {x: 1})
UPDATE bytes SET e = null WHERE k = «-1|-2» IF «fu.x = 1|fu.y = null|fu.x > 0|u.x IN (1, null)|fm[1] = 1|fm[2] = null|fl[0] = 1|fl[3] = null|m = {1: 1}|m < {1: 1, 2: 3}|m > {1: 1, 2: 2, 3: 3}|m != {0: 1}|m = {}|m != {}|m > {}|fm CONTAINS 1|fm CONTAINS KEY 2|fs CONTAINS 1|fl CONTAINS 2|s CONTAINS 1|s = {}|l != []»
-- The text 'now' is the present time.
UPDATE s SET at = «'now'|'NOW'|(timestamp) 'now'|to_timestamp(min_timeuuid('now'))» WHERE k = § AND c = 1 ;; SELECT c FROM s WHERE k = § AND at > '2026-01-01' AND at < «'2100-01-01'|'2026-01-02'» ALLOW FILTERING

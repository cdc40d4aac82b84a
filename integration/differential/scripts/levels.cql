-- Each kind of statement at each consistency level. With one replica, all levels see every write.
DROP KEYSPACE IF EXISTS differential_one
CREATE KEYSPACE differential_one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1} ;; USE differential_one
CREATE TABLE t (k int, c int, v int, w int, l list<int>, PRIMARY KEY (k, c)) ;; CREATE TABLE n (k int PRIMARY KEY, n counter) ;; CREATE INDEX ON t (w) USING 'sai'
INSERT INTO t (k, c, v, w, l) VALUES («1|2», 1, 1, 1, [1])
LEVELS = ANY|ONE|TWO|THREE|QUORUM|ALL|LOCAL_QUORUM|EACH_QUORUM|SERIAL|LOCAL_SERIAL|LOCAL_ONE
SELECT «* FROM t WHERE k = 1|* FROM t WHERE k IN (1, 2)|* FROM t WHERE k IN ()|* FROM t|* FROM t WHERE v = 1 ALLOW FILTERING|* FROM t WHERE w = 1|* FROM t WHERE k = 1 AND w = 1|count(*) FROM t WHERE k IN (1, 2)|DISTINCT k FROM t|* FROM n WHERE k = 0|key FROM system.local» ~ level=«$LEVELS»«| page_rows=1| page_rows=5000»
«UPDATE t SET v = 1 WHERE k = 1 AND c = 1|UPDATE t SET v = 1 WHERE k IN (1, 2) AND c = 1|UPDATE t SET v = 1 WHERE k IN () AND c = 1|UPDATE t SET l[0] = 1 WHERE k = 1 AND c = 1|UPDATE t SET v = 1 WHERE k = 1 AND c = 1 IF v = 1|UPDATE t SET v = 1 WHERE k = 1 AND c = 1 IF v = 2|UPDATE n SET n += 1 WHERE k = 1|DELETE FROM n WHERE k = 2» ~ level=«$LEVELS» way=«simple|unlogged»
«UPDATE t SET v = 1 WHERE k = 1 AND c = 1|UPDATE t SET v = 1 WHERE k = 1 AND c = 1 IF v = 1|SELECT * FROM t WHERE k = 1» ~ serial=«$LEVELS»
«CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY)|USE differential_one|DESCRIBE TABLE n» ~ level=«$LEVELS»
USE differential ;; DROP KEYSPACE differential_one

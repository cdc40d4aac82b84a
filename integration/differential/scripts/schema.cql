-- Schema statements, with each option present, absent and twice.
SIMPLE = {'class': 'SimpleStrategy', 'replication_factor': 1}
DROP KEYSPACE IF EXISTS differential_other
CREATE KEYSPACE differential_other WITH «replication = $SIMPLE|replication = $SIMPLE AND durable_writes = true|durable_writes = false AND replication = $SIMPLE|durable_writes = true|replication = $SIMPLE AND replication = $SIMPLE|replication = $SIMPLE AND durable_writes = true AND durable_writes = true|replication = $SIMPLE AND durable_writes = 'x'|replication = $SIMPLE AND durable_writes = 'yes'|replication = $SIMPLE AND durable_writes = 1|replication = $SIMPLE AND durable_writes = {}|replication = $SIMPLE AND nothing = 1|replication = 1|replication = {}|replication = {'class': 'x'}|replication = {'class': 'LocalStrategy'}|replication = {'class': 'SimpleStrategy', 'replication_factor': 'x'}|replication = {'class': 'SimpleStrategy', 'replication_factor': -1}|replication = {'class': 'SimpleStrategy', 'replication_factor': '1'}|replication = {'class': 'SimpleStrategy', 'replication_factor': 1, 'x': 1}|replication = {'class': 'NetworkTopologyStrategy', 'nowhere': 1}|replication = {'class': null}|replication = {null: 1}|replication = {'class': ['a']}|replication = {'class': ?}» ;; DESCRIBE KEYSPACE differential_other ;; DROP KEYSPACE differential_other
DROP KEYSPACE IF EXISTS differential_other
CREATE KEYSPACE IF NOT EXISTS differential_bare WITH replication = {'class': 'SimpleStrategy'}
CREATE «KEYSPACE|SCHEMA» «IF NOT EXISTS |»differential_other WITH replication = $SIMPLE
CREATE KEYSPACE «"a-b"|""|system|system_schema|a.b|a23456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890» WITH replication = $SIMPLE
ALTER KEYSPACE «IF EXISTS |»«differential_other|nowhere|system» WITH «durable_writes = true|replication = $SIMPLE|replication = $SIMPLE AND replication = $SIMPLE|nothing = 1|replication = {'replication_factor': 1}»
DROP KEYSPACE «IF EXISTS |»«nowhere|system|system_auth|system_views»
CREATE TYPE differential_other.other (x int)
CREATE TABLE «IF NOT EXISTS |»«t|differential_other.t|nowhere.t|system.t|"T"|"a-b"|"a b"|"1"» (k int PRIMARY KEY)
CREATE COLUMNFAMILY c§ («k int|k int PRIMARY KEY, v int PRIMARY KEY|k int PRIMARY KEY, PRIMARY KEY (k)|k int, PRIMARY KEY (k),|k int,, PRIMARY KEY (k)|k int, k text, PRIMARY KEY (k)|k int, PRIMARY KEY (v)|k int, PRIMARY KEY (k, v)|k int, PRIMARY KEY (k, k)|k int, PRIMARY KEY ((k, k))|k int, PRIMARY KEY ()|k int, c int, PRIMARY KEY (k, (c))|k int, c int, PRIMARY KEY ((k), c)|PRIMARY KEY (k), k int|k int static PRIMARY KEY|k int PRIMARY KEY, s int static|k int, c int static, PRIMARY KEY (k, c)|k int, c int, s counter static, n counter, PRIMARY KEY (k, c)|k int PRIMARY KEY, n counter, v int|k int, c int, s int static, n counter, PRIMARY KEY (k, c)|k int PRIMARY KEY, "" int|k int PRIMARY KEY, "a b" int, "A" int, a int|») ;; DESCRIBE TABLE c§
TYPES = counter|duration|varchar|list<int>|frozen<list<int>>|frozen<int>|frozen<frozen<set<int>>>|list<list<int>>|list<frozen<list<int>>>|frozen<list<list<int>>>|list<counter>|map<counter, int>|map<int, counter>|set<duration>|map<duration, int>|map<int, duration>|frozen<list<duration>>|set<frozen<list<duration>>>|map<set<int>, int>|map<int, set<int>>|list<pair>|list<frozen<pair>>|map<pair, int>|pair|frozen<pair>|differential.pair|differential_other.other|nothing|frozen<nothing>|tuple<int>|tuple<list<int>, pair>|tuple<counter>|tuple<duration>|frozen<tuple<int, text>>|tuple<>|list<>|list<int, int>|map<int>|set|int<int>|vector<int, 2>|vector<text, 1>|vector<float, 0>|vector<float, -1>|vector<float>|vector<list<int>, 2>|vector<pair, 2>|vector<counter, 2>|vector<duration, 2>|frozen<vector<float, 2>>|list<vector<float, 2>>|vector<vector<float, 2>, 2>|'org.apache.cassandra.db.marshal.Int32Type'|'UTF8Type'|'nothing'|'ListType(Int32Type)'|empty
CREATE TABLE y§ (k int, v «$TYPES», PRIMARY KEY («v|k, v|k»)) ;; DESCRIBE TABLE y§
CREATE TYPE f§ (v «$TYPES») ;; DESCRIBE TYPE f§ ;; CREATE TABLE f§ (k int PRIMARY KEY, v f§)
CREATE TABLE r§ (k int, c int, d int, v int, PRIMARY KEY (k, c, d)) WITH «CLUSTERING ORDER BY (c DESC)|CLUSTERING ORDER BY (c ASC, d DESC)|CLUSTERING ORDER BY (d DESC)|CLUSTERING ORDER BY (d ASC, c DESC)|CLUSTERING ORDER BY (c DESC, c ASC)|CLUSTERING ORDER BY (c DESC, d ASC, v ASC)|CLUSTERING ORDER BY (k DESC)|CLUSTERING ORDER BY (nothing DESC)|CLUSTERING ORDER BY (c)|CLUSTERING ORDER BY ()|CLUSTERING ORDER BY (c DESC) AND CLUSTERING ORDER BY (d DESC)|CLUSTERING ORDER BY (c DESC) AND CLUSTERING ORDER BY (c DESC)|comment = 'a' AND CLUSTERING ORDER BY (c DESC)|id = 'x'|id = 1|COMPACT STORAGE» ;; DESCRIBE TABLE r§
CREATE TABLE «a (k int PRIMARY KEY)|b (k int PRIMARY KEY, v int, w int)|e (k int, c int, PRIMARY KEY (k, c))|h (k int PRIMARY KEY, l list<int>)|i (k int, c int, v int, w int, PRIMARY KEY (k, c))|j (k int, c int, s int static, PRIMARY KEY (k, c))» WITH COMPACT STORAGE
CREATE TABLE n§ (k int PRIMARY KEY, n counter) WITH «default_time_to_live = 1|default_time_to_live = 0|gc_grace_seconds = 0»
OPTIONS = comment = 'a'|default_time_to_live = 0|gc_grace_seconds = 1|bloom_filter_fp_chance = 0.5|crc_check_chance = 0.5|min_index_interval = 64|max_index_interval = 4096|memtable_flush_period_in_ms = 60000|speculative_retry = 'NEVER'|additional_write_policy = 'ALWAYS'|read_repair = 'NONE'|cdc = true|memtable = 'default'|allow_auto_snapshot = false|incremental_backups = false|extensions = {}|caching = {'keys': 'NONE'}|compaction = {'class': 'LeveledCompactionStrategy'}|compression = {'class': 'SnappyCompressor'}|read_repair_chance = 0.1|dclocal_read_repair_chance = 0
CREATE TABLE o§ (k int PRIMARY KEY) WITH «$OPTIONS» ;; DESCRIBE TABLE o§ ;; ALTER TABLE o§ WITH comment = 'b' ;; DESCRIBE TABLE o§ ;; ALTER TABLE o§ WITH «1» AND «1»
CREATE TABLE twice (k int PRIMARY KEY) WITH «$OPTIONS» AND «1»
CREATE TABLE options (k int PRIMARY KEY)
ALTER TABLE options WITH «$OPTIONS|id = 5a1c395e-b41f-11e5-9f22-ba0be0483c18|nothing = 1|CLUSTERING ORDER BY (k DESC)|COMPACT STORAGE|comment = a|comment = text|comment = ?|cdc = 1|cdc = 'yes'|cdc = {}|gc_grace_seconds = {}|bloom_filter_fp_chance = 'x'|compaction = 'x'|compaction = {'class': 'LeveledCompactionStrategy', 'class': 'SizeTieredCompactionStrategy'}|extensions = {'a': 0x01}»
CREATE TABLE al (k int, c int, s int static, v int, w text, l list<int>, u pair, f frozen<pair>, PRIMARY KEY (k, c))
CREATE TABLE counted (k int PRIMARY KEY, n counter, o counter)
CREATE INDEX al_w ON al (w)
ALTER TABLE «IF EXISTS |»«nothing|nowhere.al|system.local» «ADD x int|DROP v|RENAME k TO j|WITH comment = 'a'»
ALTER TABLE al ADD «IF NOT EXISTS |»«x§ int|x§ int static|(x§ int, y§ text static)|(x§ int, x§ int)|(x§ int, v int)|v int|v text|k int|x§ counter|x§ nothing|x§ list<list<int>>|x§ int, y§ int|x§ int PRIMARY KEY|()»
ALTER TABLE «counted|options» ADD «x§ int|x§ counter|x§ int static»
ALTER TABLE al DROP «IF EXISTS |»«nothing|k|c|w|(nothing, k)|v, s|()»
ALTER TABLE al ADD d§ «int|frozen<pair>|list<int>|pair» ;; ALTER TABLE al DROP «d§|(d§)|(d§, d§)|IF EXISTS (d§, nothing)|d§ USING TIMESTAMP 1» ;; ALTER TABLE al ADD d§ «1»
ALTER TABLE al ADD d§ int ;; ALTER TABLE al DROP d§ ;; ALTER TABLE al ADD d§ «text|blob|varint|int static|list<int>»
ALTER TABLE counted DROP o ;; ALTER TABLE counted ADD o counter
ALTER TABLE al RENAME «IF EXISTS |»«nothing TO x|v TO x|k TO c|k TO v|k TO k|k TO x AND c TO x|k»
CREATE TABLE swapped (k int, c int, PRIMARY KEY (k, c)) ;; ALTER TABLE swapped RENAME k TO j AND c TO k
CREATE INDEX al_c ON al (c) ;; ALTER TABLE al RENAME c TO d
ALTER TABLE al ALTER «v TYPE int|v TYPE blob|nothing TYPE int|v»
DROP «TABLE|COLUMNFAMILY» «IF EXISTS |»«nothing|nowhere.t|system.local|al_w»
CREATE TYPE «IF NOT EXISTS |»«ty|nowhere.ty|"Ty"|"a b"|system.ty» (a int, b text)
CREATE TYPE bad§ («|a int, a text|a int,|a int static|a bad§|"" int|a int,, b int»)
CREATE TYPE outer_type (i frozen<ty>) ;; CREATE TABLE uses (k frozen<"Ty"> PRIMARY KEY, v frozen<outer_type>, w "a b")
ALTER TYPE «IF EXISTS |»«nothing|nowhere.ty» «ADD x int|RENAME a TO x»
ALTER TYPE ty ADD «IF NOT EXISTS |»«x§ int|a int|a text|x§ counter|x§ frozen<ty>|x§ frozen<outer_type>|x§ nothing|x§ list<int>|x§ pair|x§ frozen<differential_other.other>»
ALTER TYPE «"Ty"|"a b"» ADD «x§ int|x§ list<int>|x§ frozen<list<int>>»
ALTER TYPE ty RENAME «IF EXISTS |»«nothing TO x|a TO b|a TO a|a TO x AND b TO x»
ALTER TYPE ty RENAME a TO b AND b TO a ;; DESCRIBE TYPE ty
ALTER TYPE ty «ALTER a TYPE int|DROP a|WITH comment = 'a'»
DROP TYPE «IF EXISTS |»«nothing|nowhere.ty|ty|outer_type|"Ty"»
CREATE «INDEX|CUSTOM INDEX» «IF NOT EXISTS |»«al_w |»ON «al (w)|al ()|al (v, w)|al (nothing)|nothing (v)|nowhere.al (v)|counted (n)|system.local (rack)|al (u)|al (keys(v))|al (full(l))»
CREATE INDEX i§ ON al (v) «WITH OPTIONS = {}|WITH OPTIONS = {'a': 'b'}|WITH nothing = 1|USING 'sai' WITH OPTIONS = {} AND OPTIONS = {}|USING 'sai' WITH OPTIONS = {'target': 'v'}|USING 'sai' WITH OPTIONS = {'class_name': 'a'}|USING 'sai' WITH OPTIONS = 1|USING 'nothing'|USING sai» ;; DROP INDEX i§
CREATE TABLE x§ (k int, c frozen<list<int>>, d duration, e tuple<duration>, f frozen<list<duration>>, g frozen<set<int>>, s set<int>, m map<int, int>, u frozen<pair>, "a-b" int, PRIMARY KEY (k, c)) ;; CREATE INDEX ON x§ («k|c|full(c)|d|e|full(f)|g|values(g)|keys(s)|entries(s)|full(m)|u|"a-b"»)«| USING 'sai'» ;; DESCRIBE TABLE x§
DROP INDEX «IF EXISTS |»«nothing|nowhere.i|al|differential.al_w»
CREATE TABLE differential_other.shown (k int, c int, v frozen<other>, PRIMARY KEY (k, c)) ;; CREATE INDEX shown_v ON differential_other.shown (v)
«DESCRIBE|DESC» «KEYSPACE differential_other|ONLY KEYSPACE differential_other|differential_other|differential_other.shown|differential_other.shown_v|TABLE differential_other.shown|COLUMNFAMILY differential_other.t|INDEX differential_other.shown_v|TYPE differential_other.other|FUNCTIONS|AGGREGATES»
DESCRIBE «KEYSPACE|TABLE|INDEX|TYPE|MATERIALIZED VIEW|FUNCTION|AGGREGATE|» «nothing|nowhere.nothing»
DESCRIBE «|TABLE|TABLE al_c|INDEX al|MATERIALIZED VIEW al|ONLY|FULL|TYPE pair WITH INTERNALS|TABLE al WITH»
USE differential_other ;; DESCRIBE «TABLES|TYPES|KEYSPACE|ONLY KEYSPACE|shown|shown_v» ~ page_rows=«1|2|100»
USE differential
DROP KEYSPACE differential_other

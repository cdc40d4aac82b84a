-- The columns of system tables, and the rows that do not depend on the node.
CREATE TABLE t (k int PRIMARY KEY, v text) ;; CREATE INDEX t_v ON t (v) USING 'sai' ;; CREATE INDEX t_plain ON t (v)
SELECT * FROM system_schema.«aggregates|functions|triggers|views|types|indexes|dropped_columns|column_masks» WHERE keyspace_name = 'differential'
SELECT * FROM system.«built_views|view_builds_in_progress» WHERE keyspace_name = 'differential'
SELECT index_name, table_name, column_name, is_queryable, is_building, is_string FROM system_views.sai_column_indexes WHERE keyspace_name = 'differential'
SELECT * FROM system_views.«sai_column_indexes|disk_usage|max_partition_size|coordinator_read_latency|coordinator_write_latency|tombstones_per_read» WHERE keyspace_name = 'nowhere'
SELECT * FROM system_views.«clients WHERE address = '192.0.2.1'|settings WHERE name = 'nothing'|nothing»
«INSERT INTO system_views.settings (name, value) VALUES ('a', 'b')|DELETE FROM system_views.clients WHERE address = '192.0.2.1'|UPDATE system_schema.keyspaces SET durable_writes = true WHERE keyspace_name = 'nowhere'|DROP TABLE system_views.clients|ALTER TABLE system_views.clients ADD a int|CREATE TABLE system_views.t (k int PRIMARY KEY)»
«DESCRIBE CLUSTER|DESCRIBE KEYSPACES|DESCRIBE SCHEMA|DESCRIBE FULL SCHEMA|DESCRIBE SCHEMA WITH INTERNALS|DESCRIBE TABLE system.local|DESCRIBE KEYSPACE system_views|DESCRIBE TABLE t WITH INTERNALS» ~ shape=only
BEGIN «|UNLOGGED »BATCH DELETE FROM system_views.clients WHERE address = '192.0.2.1'; DELETE FROM «t WHERE k = 1|system_views.settings WHERE name = 'a'» APPLY BATCH

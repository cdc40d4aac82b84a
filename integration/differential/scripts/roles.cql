-- Roles and permissions. `LOGIN role:password` changes the connections, and `LOGIN` alone changes them back.
DROP ROLE IF EXISTS «d_app|d_staff|d_other|d_user|d_admin|d_reader|d_tables|"D_Quoted"|d_text»
CREATE TABLE t (k int PRIMARY KEY, v int) ;; CREATE TABLE secret (k int PRIMARY KEY, v int) ;; CREATE INDEX secret_v ON secret (v)
CREATE ROLE «IF NOT EXISTS |»«d_app WITH PASSWORD = 'dummy-password' AND LOGIN = true|d_staff|"D_Quoted"|'d_text'|''|?»
CREATE ROLE d_other WITH «LOGIN = true|SUPERUSER = false|PASSWORD = 'dummy-password'|LOGIN = true AND LOGIN = true|SUPERUSER = true AND SUPERUSER = false|PASSWORD = 'dummy-password' AND PASSWORD = 'dummy-password'|LOGIN = 'true'|PASSWORD = 1|OPTIONS = {'a': 'b'}|nothing = 1|ACCESS TO ALL DATACENTERS|ACCESS FROM ALL CIDRS|ACCESS TO DATACENTERS {'nowhere'}|ACCESS FROM CIDRS {'nowhere'}|HASHED PASSWORD = 'x'|PASSWORD = 'dummy-password' AND HASHED PASSWORD = 'x'» ;; LIST ROLES OF d_other ;; DROP ROLE d_other
HASH = '$2a$10$Gpk6AvsosEcy52be2h8BeuLkjq7OMjU0NZQHannoljqRT2xKRCNjm'
CREATE «ROLE 'd müller' WITH LOGIN = true AND HASHED PASSWORD =|USER 'd müller' WITH HASHED PASSWORD» $HASH ;; LIST ROLES OF 'd müller' ;; LOGIN d müller:old secret ;; LIST ROLES ;; LOGIN ;; DROP ROLE 'd müller'
CREATE USER «IF NOT EXISTS |»d_user«| WITH PASSWORD 'dummy-password'| WITH HASHED PASSWORD 'x'»«| SUPERUSER| NOSUPERUSER» ;; LIST ROLES OF d_user ;; DROP USER d_user
ALTER ROLE «IF EXISTS |»«d_staff|d_nobody»«| WITH LOGIN = false| WITH SUPERUSER = false AND PASSWORD = 'dummy-§-password'| WITH LOGIN = true AND LOGIN = false| WITH ACCESS TO ALL DATACENTERS| WITH ACCESS FROM ALL CIDRS»
ALTER USER «IF EXISTS |»«d_text|d_nobody»«| WITH PASSWORD 'dummy-password'| NOSUPERUSER»
DROP «ROLE|USER» «IF EXISTS |»d_nobody
GRANT «d_staff TO d_app|d_staff TO d_app|d_app TO d_staff|d_app TO d_app|d_nobody TO d_app|d_staff TO d_nobody»
REVOKE «d_text FROM d_app|d_nobody FROM d_app|d_staff FROM d_nobody»
GRANT d_text TO d_staff ;; LIST ROLES OF d_app«| NORECURSIVE» ;; REVOKE d_text FROM d_staff
RESOURCES = ALL KEYSPACES|KEYSPACE differential|ALL TABLES IN KEYSPACE differential|ALL TABLES IN KEYSPACE nowhere|TABLE differential.t|t|ALL ROLES|ROLE d_staff|KEYSPACE nowhere|nothing|ROLE d_nobody
LACKING = ALL FUNCTIONS|ALL FUNCTIONS IN KEYSPACE differential|FUNCTION differential.nothing(int)|ALL MBEANS|MBEAN 'a:b=c'|MBEANS 'a:*'
GRANT «SELECT|MODIFY PERMISSION|CREATE|ALTER, DROP|AUTHORIZE|DESCRIBE|EXECUTE» ON «$RESOURCES» TO d_text ;; LIST ALL OF d_text ;; REVOKE «1» ON «2» FROM d_text
«GRANT SELECT|GRANT EXECUTE|GRANT UNMASK» ON «t|$LACKING» TO "D_Quoted"
REVOKE ALL ON «$RESOURCES» FROM d_text
GRANT ALL PERMISSIONS ON «t|ROLE d_staff» TO d_text ;; LIST ALL PERMISSIONS OF d_text ;; REVOKE ALL ON «1» FROM d_text
«GRANT SELECT ON t TO d_nobody|REVOKE SELECT ON t FROM d_nobody|REVOKE SELECT ON t FROM d_text|GRANT SELECT ON t TO d_staff|GRANT SELECT ON t TO d_staff|GRANT MODIFY ON KEYSPACE differential TO d_app|GRANT NOTHING ON t TO d_app|REVOKE SELECT ON system.local FROM d_app»
LIST «ALL|SELECT|MODIFY PERMISSION|SELECT, MODIFY»«| ON t| ON KEYSPACE differential| ON nothing» OF «d_app|d_staff|d_nobody»«| NORECURSIVE»
LIST ROLES OF d_nobody
GRANT SELECT ON «system.size_estimates|KEYSPACE system|KEYSPACE system_schema|KEYSPACE system_auth|system_views.clients|system.nothing» TO «"D_Quoted"|d_nobody» ;; REVOKE SELECT ON «1» FROM «2»
«ADD IDENTITY 'a' TO ROLE d_nobody|ADD IDENTITY IF NOT EXISTS 'a' TO ROLE d_nobody|DROP IDENTITY 'a'|DROP IDENTITY IF EXISTS 'a'»
SELECT role, can_login, is_superuser, member_of FROM system_auth.roles WHERE role IN ('d_app', 'd_staff')
SELECT * FROM system_auth.«role_members|role_permissions» WHERE role = «'d_app'|'d_staff'»
CREATE ROLE d_admin WITH PASSWORD = 'dummy-password' AND LOGIN = true ;; GRANT CREATE ON ALL ROLES TO d_admin ;; GRANT CREATE ON KEYSPACE differential TO d_admin ;; GRANT AUTHORIZE ON t TO d_admin
LOGIN «d_app|d_admin»:dummy-password ;; «SELECT * FROM t|SELECT * FROM secret|UPDATE secret SET v = 1 WHERE k = 1|UPDATE secret SET v = 1 WHERE k = 1 IF v = 1|BEGIN BATCH DELETE FROM t WHERE k = 1 APPLY BATCH|TRUNCATE t|CREATE TABLE own§ (k int PRIMARY KEY) ;; DROP TABLE own§|CREATE TYPE own§ (k int)|ALTER TABLE t ADD a int|ALTER TYPE pair ADD a int|DROP TYPE pair|DROP TABLE t|DROP TABLE IF EXISTS nothing|CREATE INDEX ON t (v)|DROP INDEX secret_v|DROP INDEX IF EXISTS nothing|DROP KEYSPACE differential|ALTER KEYSPACE differential WITH durable_writes = true|CREATE KEYSPACE own WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}|DESCRIBE TABLE secret|LIST ROLES OF d_staff|LIST ALL OF d_staff|LIST ALL|LIST ROLES|LIST USERS|CREATE ROLE d_reader ;; DROP ROLE d_reader|CREATE ROLE d_reader WITH SUPERUSER = true|ALTER ROLE d_app WITH SUPERUSER = true|ALTER ROLE d_app WITH LOGIN = true|ALTER ROLE d_staff WITH LOGIN = true|DROP ROLE d_app|DROP ROLE d_staff|GRANT SELECT ON t TO d_text|GRANT d_staff TO d_text|REVOKE d_staff FROM d_app|SELECT * FROM system_auth.roles|SELECT * FROM system_auth.role_permissions|SELECT name FROM system_views.settings WHERE name = 'nothing'|SELECT port FROM system_views.clients WHERE address = '192.0.2.1'»
LOGIN
CREATE ROLE d_tables WITH PASSWORD = 'dummy-password' AND LOGIN = true ;; GRANT ALL ON ALL TABLES IN KEYSPACE differential TO d_tables
LOGIN d_tables:dummy-password ;; «SELECT * FROM t|TRUNCATE t|CREATE TABLE own§ (k int PRIMARY KEY) ;; DROP TABLE own§|CREATE TYPE own§ (k int) ;; ALTER TYPE own§ ADD a int ;; DROP TYPE own§|ALTER TABLE t WITH comment = 'own§'|GRANT SELECT ON t TO d_text|GRANT SELECT ON KEYSPACE differential TO d_text|ALTER KEYSPACE differential WITH durable_writes = true|DROP KEYSPACE differential»
LOGIN
DROP ROLE IF EXISTS «d_app|d_staff|d_other|d_user|d_admin|d_reader|d_tables|"D_Quoted"|d_text»

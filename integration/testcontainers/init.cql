-- An init script as teams write them.
CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 1};
USE shop;
/* Text may hold a semicolon. */
CREATE TABLE stock (item text PRIMARY KEY, quantity int);
INSERT INTO stock (item, quantity) VALUES ('milk; fresh', 3);

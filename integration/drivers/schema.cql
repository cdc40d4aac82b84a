DROP KEYSPACE IF EXISTS shop;

CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3};

CREATE TYPE shop.address (street text, zip int);

CREATE TABLE shop.types (
    id int PRIMARY KEY,
    a_ascii ascii, a_bigint bigint, a_blob blob, a_boolean boolean, a_date date, a_decimal decimal, a_double double,
    a_duration duration, a_float float, a_inet inet, a_smallint smallint, a_text text, a_time time, a_timestamp timestamp,
    a_timeuuid timeuuid, a_tinyint tinyint, a_uuid uuid, a_varint varint,
    a_list list<int>, a_set set<text>, a_map map<text, int>, a_tuple tuple<int, text>, a_user address,
    a_nested map<text, frozen<list<int>>>, a_vector vector<float, 2>
);

-- Each driver must read this row as the values of its language, and write the same row from them.
INSERT INTO shop.types (
    id,
    a_ascii, a_bigint, a_blob, a_boolean, a_date, a_decimal, a_double,
    a_duration, a_float, a_inet, a_smallint, a_text, a_time, a_timestamp,
    a_timeuuid, a_tinyint, a_uuid, a_varint,
    a_list, a_set, a_map, a_tuple, a_user,
    a_nested, a_vector
) VALUES (
    1,
    'plain', -9000000000, 0x00ff, true, '2024-02-29', 12.50, 0.1,
    1mo2d3ns, 1.5, '10.0.0.1', -300, 'grüße', '01:02:03', '2024-02-29 12:00:00+0000',
    50554d6e-29bb-11e5-b345-feff819cdc9f, -7, 123e4567-e89b-42d3-a456-426614174000, 18446744073709551616,
    [3, 1, 3], {'b', 'a'}, {'x': 1, 'y': 2}, (1, 'one'), {street: 'High St', zip: 12345},
    {'n': [1, 2]}, [0.5, -2]
);

CREATE TABLE shop.orders (customer text, item int, note text, PRIMARY KEY (customer, item))
    WITH CLUSTERING ORDER BY (item DESC);

CREATE TABLE shop.visits (page text PRIMARY KEY, n counter);

CREATE TABLE shop.load (id int PRIMARY KEY);

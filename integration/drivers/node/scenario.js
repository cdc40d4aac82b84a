// The Node.js driver (protocol 4) goes through the scenario of ../README.md.
'use strict';
const assert = require('node:assert/strict');
const { exec } = require('node:child_process');
const { readFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');
const { Client, types } = require('cassandra-driver');

const VALUES = {
  a_ascii: 'plain',
  a_bigint: types.Long.fromString('-9000000000'),
  a_blob: Buffer.from([0, 255]),
  a_boolean: true,
  a_date: new types.LocalDate(2024, 2, 29),
  a_decimal: types.BigDecimal.fromString('12.50'),
  a_double: 0.1,
  a_duration: new types.Duration(1, 2, 3),
  a_float: 1.5,
  a_inet: types.InetAddress.fromString('10.0.0.1'),
  a_smallint: -300,
  a_text: 'grüße',
  a_time: types.LocalTime.fromString('01:02:03'),
  a_timestamp: new Date('2024-02-29T12:00:00Z'),
  a_timeuuid: types.TimeUuid.fromString('50554d6e-29bb-11e5-b345-feff819cdc9f'),
  a_tinyint: -7,
  a_uuid: types.Uuid.fromString('123e4567-e89b-42d3-a456-426614174000'),
  a_varint: types.Integer.fromString('18446744073709551616'),
  a_list: [3, 1, 3],
  a_set: ['a', 'b'],
  a_map: { x: 1, y: 2 },
  a_tuple: new types.Tuple(1, 'one'),
  a_user: { street: 'High St', zip: 12345 },
  a_nested: { n: [1, 2] },
  a_vector: new types.Vector([0.5, -2]),
};

const { CA, ROLE, PASSWORD } = process.env;
const client = new Client({
  ...(CA && { sslOptions: { ca: [readFileSync(CA)], rejectUnauthorized: true }, credentials: { username: ROLE, password: PASSWORD } }),
  contactPoints: [process.env.CONTACT],
  localDataCenter: 'dc1',
  queryOptions: { consistency: types.consistencies.quorum, prepare: true },
  socketOptions: { connectTimeout: 30000, readTimeout: 30000 },
});

async function schema() {
  assert.equal(client.hosts.length, 3);
  for (const statement of readFileSync('schema.cql', 'utf8').split(';\n').slice(0, -1)) {
    const result = await client.execute(statement, [], { prepare: false });
    assert.ok(result.info.isSchemaInAgreement);
  }
  // The driver renews its metadata a while after the event.
  while (!(await client.metadata.getTable('shop', 'orders'))) await sleep(50);
  const orders = await client.metadata.getTable('shop', 'orders');
  assert.deepEqual([orders.clusteringKeys[0].name, orders.clusteringOrder], ['item', ['DESC']]);
}

async function everyType() {
  const names = Object.keys(VALUES);
  await client.execute(`INSERT INTO shop.types (id, ${names}) VALUES (2, ${names.map(name => `:${name}`)})`, VALUES);
  for (const id of [1, 2]) {
    const row = (await client.execute('SELECT * FROM shop.types WHERE id = ?', [id])).first();
    // Equal values of the driver's classes may differ in their private fields.
    const text = value => JSON.stringify(value instanceof types.Vector ? [...value] : value);
    names.forEach(name => assert.equal(text(row[name]), text(VALUES[name]), name));
  }
}

async function batchesAndPages() {
  const query = "INSERT INTO shop.orders (customer, item, note) VALUES (?, ?, 'new')";
  const items = [...Array(25).keys()];
  await client.batch([...items.map(item => ({ query, params: ['ann', item] })), { query, params: ['bob', 1] }]);
  const result = await client.execute('SELECT item FROM shop.orders WHERE customer = ?', ['ann'], { fetchSize: 10 });
  assert.equal(result.rows.length, 10);
  const found = [];
  for await (const row of result) found.push(row.item);
  assert.deepEqual(found, items.reverse());
  const rare = await client.execute("SELECT a FROM placed.events WHERE p = 1 AND kind = 'rare' ALLOW FILTERING");
  assert.deepEqual(rare.rows.map(row => row.a), [-1, 600]);
}

// The driver keeps the first id of a statement, whatever a later PREPARE answers.
async function changedType() {
  const insert = () => client.execute('INSERT INTO shop.changed (id, v) VALUES (1, ?)', ['a']);
  const define = statement => client.execute(statement, [], { prepare: false });
  await define('CREATE TABLE shop.changed (id int PRIMARY KEY, v ascii)');
  await insert();
  await define('DROP TABLE shop.changed');
  await define('CREATE TABLE shop.changed (id int PRIMARY KEY, v text)');
  await assert.rejects(insert(), { code: types.responseErrorCodes.invalid, message: /K1207/ });
}

async function alter() {
  const select = async host => (await client.execute('SELECT * FROM shop.orders WHERE customer = ?', ['bob'], { host })).first();
  assert.deepEqual({ ...(await select()) }, { customer: 'bob', item: 1, note: 'new' });
  await client.execute('ALTER TABLE shop.orders ADD amount int', [], { prepare: false });
  await client.execute("UPDATE shop.orders SET amount = 7 WHERE customer = 'bob' AND item = 1");
  for (const host of client.hosts.values()) assert.equal((await select(host)).amount, 7);
}

async function counters() {
  for (const amount of [5, -2]) await client.execute('UPDATE shop.visits SET n = n + ? WHERE page = ?', [amount, 'home']);
  assert.equal((await client.execute('SELECT n FROM shop.visits')).first().n.toNumber(), 3);
}

async function roles() {
  await assert.rejects(client.execute('TRUNCATE placed.owners'), { code: types.responseErrorCodes.unauthorized });
}

async function owners() {
  for (let key = 0; key < 20; key++) {
    const result = await client.execute('SELECT value FROM placed.owners WHERE key = ?', [Buffer.from(`k${key}`)]);
    assert.equal(result.info.queriedHost, `${result.first().value}:9042`);
  }
}

async function nodeLoss() {
  let [written, stop] = [0, false];
  async function write() {
    while (!stop) await client.execute('INSERT INTO shop.load (id) VALUES (?)', [written++], { isIdempotent: true });
  }
  async function writes(count) {
    for (const goal = written + count; written < goal; ) await sleep(5);
  }
  async function kill() {
    await writes(200);
    await promisify(exec)(process.env.KILL_NODE);
    await writes(200);
    stop = true;
  }
  await Promise.all([kill(), ...Array.from({ length: 8 }, write)]);
  assert.equal((await client.execute('SELECT count(*) FROM shop.load')).first().count.toNumber(), written);
}

async function main() {
  await client.connect();
  for (const step of [schema, everyType, batchesAndPages, alter, changedType, counters, ...(CA ? [roles] : []), owners, nodeLoss]) {
    await step();
    console.log('ok', step.name);
  }
  await client.shutdown();
}

main().catch(error => {
  console.error(error);
  process.exit(1);
});

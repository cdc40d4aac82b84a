// express-cassandra, a mapper for Node.js: a model with materialized views.
"use strict";

const assert = require("node:assert/strict");
const { after, before, test } = require("node:test");
const ExpressCassandra = require("express-cassandra");

const KEYSPACE = "application_express";
const { CONTACT, DATACENTER, REPLICAS } = process.env;
const BY_LEVEL = {
  select: ["*"],
  key: [["level"], "round", "player"],
  clustering_order: { round: "desc", player: "asc" },
};
const FINALS = { select: ["level", "player", "round"], key: [["level"], "player", "round"], filters: { round: { $gte: 3 } } };

const clientOptions = {
  contactPoints: [CONTACT],
  localDataCenter: DATACENTER,
  queryOptions: { consistency: ExpressCassandra.consistencies.quorum },
  socketOptions: { readTimeout: 60000 },
};
const plain = new ExpressCassandra.driver.Client(clientOptions);
const mappers = [];

/** Starts the application anew. With the migration `safe`, it fails if the stored schema is not that of the model. */
async function start(migration, views) {
  const mapper = ExpressCassandra.createClient({
    clientOptions: { ...clientOptions, keyspace: KEYSPACE },
    ormOptions: {
      defaultReplicationStrategy: { class: "SimpleStrategy", replication_factor: Number(REPLICAS) },
      migration,
      disableTTYConfirmation: true,
    },
  });
  mappers.push(mapper);
  const Score = mapper.loadSchema("Score", {
    fields: { player: "text", round: "int", level: "text", points: "int" },
    key: [["player"], "round"],
    materialized_views: structuredClone(views),
  });
  return { Score, hasChanged: await Score.syncDBAsync() };
}

async function found(Score, query, view = "by_level") {
  const scores = await Score.findAsync(query, { materialized_view: view, raw: true });
  return scores.map(({ player, round }) => `${player} ${round}`);
}

async function storedViews() {
  const { rows } = await plain.execute("SELECT view_name FROM system_schema.views WHERE keyspace_name = ?", [KEYSPACE]);
  return rows.map((row) => row.view_name);
}

before(() => plain.execute(`DROP KEYSPACE IF EXISTS ${KEYSPACE}`));

after(async () => {
  await Promise.all(mappers.map((mapper) => mapper.closeAsync()));
  await plain.execute(`DROP KEYSPACE IF EXISTS ${KEYSPACE}`).finally(() => plain.shutdown());
});

test("a second start finds the views that the first has created", async () => {
  const views = { by_level: BY_LEVEL, finals: FINALS };
  assert.equal((await start("safe", views)).hasChanged, true);
  assert.equal((await start("safe", views)).hasChanged, false);
  assert.deepEqual(await storedViews(), ["by_level", "finals"]);
});

test("the views follow saves, updates and deletes", async () => {
  const { Score } = await start("safe", { by_level: BY_LEVEL, finals: FINALS });
  for (const [player, round, level] of [["ann", 1, "easy"], ["ann", 2, "hard"], ["bob", 2, "hard"], ["bob", 3, "hard"], ["cy", 3]]) {
    await new Score({ player, round, level, points: 10 * round }).saveAsync();
  }
  assert.deepEqual(await found(Score, { level: "hard" }), ["bob 3", "ann 2", "bob 2"]);
  assert.deepEqual(await found(Score, { level: "hard", round: { $lt: 3 }, $limit: 1 }), ["ann 2"]);
  assert.deepEqual(await found(Score, { level: "hard", $orderby: { $asc: "round" } }), ["bob 2", "ann 2", "bob 3"]);
  assert.deepEqual(await found(Score, { level: "hard" }, "finals"), ["bob 3"]);

  await Score.updateAsync({ player: "ann", round: 2 }, { level: "easy", points: 25 });
  await Score.updateAsync({ player: "cy", round: 3 }, { level: "hard" });
  assert.deepEqual(await found(Score, { level: "easy" }), ["ann 2", "ann 1"]);
  assert.deepEqual(await found(Score, { level: "hard" }, "finals"), ["bob 3", "cy 3"]);
  const moved = await Score.findOneAsync({ level: "easy" }, { materialized_view: "by_level" });
  assert.equal(moved.points, 25);

  await moved.deleteAsync();
  await Score.deleteAsync({ player: "bob" });
  assert.deepEqual(await found(Score, { level: { $in: ["easy", "hard"] } }), ["ann 1", "cy 3"]);
});

test("a migration drops the view that the model has lost", async () => {
  await assert.rejects(start("safe", { by_level: BY_LEVEL }), { name: "apollo.model.tablecreation.schemamismatch" });
  const { Score } = await start("alter", { by_level: BY_LEVEL });
  assert.deepEqual(await storedViews(), ["by_level"]);
  assert.deepEqual(await found(Score, { level: "hard" }), ["cy 3"]);
});

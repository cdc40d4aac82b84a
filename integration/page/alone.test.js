// The page of a single node without TLS and roles.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { connect } = require("node:net");
const { test } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { NARROW, ORIGIN, cluster, column, go, inspect, kula, newTab, open, sees } = require("./harness.js");

test("markup in an event stays text, and a refused stream is explained in its tile only", async () => {
  const page = await newTab();
  const event = { ts: "2026-11-03T07:40:12.345Z", level: "WARN", node: "n1", actor: "a", event: "e", msg: "<img src=x>" };
  Object.assign(event, { role: null, silent_ms: 765, log_bytes: 2048, is_new: true });
  let answer = { contentType: "text/event-stream", body: `: a comment\n\ndata: ${JSON.stringify(event)}\n\n` };
  await page.route("**/v1/events", (route) => route.fulfill(answer));
  await sees(await open(page, "events"), "#events tr", /07:40:12.*warn.*<img src=x>/);
  assert.equal(await page.textContent("#events .facts"), "silent: 765 ms · log: 2 KiB · is new: yes");
  answer = { status: 429, json: { code: "K0311", detail: "too many" } };
  await sees(await open(page, "events"), "#events .problem", "too many (kula explain K0311)");
  assert.equal(await page.locator(".problem:visible").count(), 1);
  assert.deepEqual(page.faults, []);
});

test("a hot key and a statement are shown as text, and the statement without its values", async () => {
  await kula("cql", "-e", "CREATE TABLE kv.hot (k text PRIMARY KEY, v int)");
  await kula("cql", "-e", "INSERT INTO kv.hot (k, v) VALUES ('<img src=x>', 7);".repeat(9));
  const page = await open(await newTab(), "tables");
  await sees(page, "#tables tr", /kv\.hot.*100% k = '<img src=x>'/);
  await inspect(page, "tables");
  await page.click("#views >> text=Statements");
  await sees(page, "#statements tr", "INSERT INTO kv.hot (k, v) VALUES (?, ..)");
  await inspect(page, "statements");
});

test("a table's view has its columns, index, sizes, keys and only its own statements, and Back leaves it", async () => {
  await kula("cql", "-e", `CREATE TABLE kv.orders (shop text, at int, "<b>" text, PRIMARY KEY (shop, at)) WITH CLUSTERING ORDER BY (at DESC);
    CREATE INDEX by_note ON kv.orders ("<b>"); ${"INSERT INTO kv.orders (shop, at) VALUES ('<i>', 1);".repeat(9)}`);
  await kula("flush");
  const page = await open(await newTab(), "tables");
  await page.click("#tables >> text=kv.orders");
  await sees(page, "#schema tbody", /^shoptextpartition keyatintclustering, desc<b>textregular$/);
  await sees(page, "#indexes tr", /by_note.*<b>.*ready/);
  await sees(page, "#shares tr", /^n1.*[1-9][\d.]* (B|KiB)/);
  await sees(page, "#hottest tr", "shop = '<i>'");
  assert.deepEqual(await column(page, "#statements", 1), ["INSERT INTO kv.orders (shop, at) VALUES (?, ..)"]);
  assert.ok(page.url().endsWith("#/tables/kv.orders"));
  await inspect(page, "table");
  await page.setViewportSize(NARROW);
  await page.emulateMedia({ colorScheme: "dark" });
  await inspect(page, "table-narrow-dark");
  await go(page, "tables/kv.none");
  await sees(page, "#table .problem", /no table "none".*kula explain K0402/);
  assert.equal(await page.locator("td:visible").count(), 0);
  await page.goBack();
  await page.goBack();
  await sees(page, "#tables tr", "kv.default");
});

test("a table's CQL options and masks are shown as text, and its disk includes its index", async () => {
  await kula("cql", "-e", `CREATE TABLE kv.people (id int PRIMARY KEY, constructor int, mail text MASKED WITH mask_replace('<i>'))
    WITH cdc = true AND default_time_to_live = 600 AND comment = '<img src=x>\u202eabc';
    CREATE INDEX ON kv.people (mail); INSERT INTO kv.people (id, mail) VALUES (1, 'a')`);
  await kula("flush");
  const page = await open(await newTab(), "tables/kv.people");
  await sees(page, "#schema tbody", /constructorintregular–mailtextregularsystem.mask_replace\('<i>'\)$/);
  await sees(page, "#properties tbody", /^cdctruecomment'<img src=x>\\u\{202e\}abc'.*default_time_to_live600/);
  await sees(page, "#table", "of it in indexes and views");
  await inspect(page, "table-options");
});

test("the overview has an open feed with its lag, and warns of an old restorable time", async () => {
  const feed = await fetch(`${ORIGIN}/changes/kv/people`);
  const page = await newTab();
  const archive = { restorable_ms: 1e12, all_restorable_ms: 1e12, age_ms: 600_000, is_old: true };
  await page.route("**/v1/status", async (route) => route.fulfill({ json: { ...(await (await route.fetch()).json()), archive } }));
  await sees(await open(page), "#feeds tr", /^kv\.peoplen1following.*all\d+ s$/);
  await sees(page, "#summary", /Newest restorable time10 min ago.*2001.*the archive is behind/);
  await inspect(page, "followers");
  await feed.body.cancel();
  await sees(page, "#feeds", "No change feed is open.");
  await page.unrouteAll({ behavior: "wait" });
});

test("an address that names nothing says so, as text", async () => {
  const page = await open(await newTab(), "constructor");
  await sees(page, "#unknown", "names no view");
  for (const view of ["nodes/%zz", "events/1"]) {
    await page.click("#views >> text=Clients");
    await sees(page, "#drivers");
    await go(page, view);
    await sees(page, "#unknown", "names no view");
  }
  await go(page, "nodes/<img src=x>?range=never");
  await sees(page, "#node", /Node <img src=x>[^]*no node of this name/);
  await sees(page, "#ranges [aria-current=true]", "10 min");
  assert.deepEqual(page.faults, []);
});

/** A tab of the node's origin in which the page does not run, for tests of single modules. */
async function blankTab() {
  const page = await newTab();
  await page.goto("/openapi.json");
  return page;
}

test("numbers read as people write them", async () => {
  const page = await blankTab();
  const texts = await page.evaluate(async () => {
    const { bytes, cores, count, micros, rate } = await import("/page/format.js");
    return [[0, 0.0723, 0.002, 1.04, 12_345, null].map(rate), [count(999.7), count(0.001), bytes(1023.8), micros(1500), cores(1), cores(0.256)]];
  });
  assert.deepEqual(texts, [["0/s", "4.3/min", "7.2/h", "1/s", "12.3k/s", "–"], ["1k", "< 0.01", "1 KiB", "1.5 ms", "1 core", "0.26 cores"]]);
});

test("the held points of a node that fails stay, and its new ones are unknown", async () => {
  const page = await blankTab();
  const answer = (at_ms, nodes, hints, second) => ({
    range: "10m", points: 4, now_ms: at_ms.at(-1) + 3, at_ms, cluster: { nodes, hints }, nodes: [{ name: "n2", ...second }],
  });
  const held = answer([10, 20, 30, 40], [2, 2, 2, 2], [5, 6, 7, 8], { gap: null, series: { hints: [1, 2, 3, 4] } });
  await page.route("**/series?range=10m&after_ms=20", (route) =>
    route.fulfill({ json: answer([30, 40, 50], [1, 1, 1], [4, 4, 4], { gap: "unreachable", series: null }) }));
  const found = await page.evaluate(async (held) => (await import("/page/series.js")).fetchSeries(held, "10m", new AbortController().signal), held);
  assert.deepEqual([found.at_ms, found.cluster.hints, found.nodes[0].series.hints], [[20, 30, 40, 50], [6, 7, 8, 4], [2, 3, 4, null]]);
});

test("changed and differing settings come first, and running statements stay text", async () => {
  await kula("config", "set", "log.slow_statement=2s");
  const page = await open(await newTab(), "settings");
  await sees(page, "#settings tbody tr:first-child", /^log\.slow_statement2sset for all nodeskula config set$/);
  await sees(page, "#settings tr", /^storage\.commitlog_segment\d+ [KM]iB/);
  await sees(page, "#settings tr", /^actors\.coordinator\.mailbox1024/);
  await inspect(page, "settings");
  await kula("config", "unset", "log.slow_statement");
  const differing = { key: "hints.rate", value: "1", origin: "file", changeable: true, elsewhere: [{ value: "2", origin: "node", nodes: ["n2"] }] };
  const missing = [{ name: "n3", gap: "silent" }];
  await page.route("**/v1/cluster/config", (route) => route.fulfill({ json: { node: "n1", settings: [differing], missing } }));
  await page.dblclick("#pause");
  await sees(page, "#settings tr", "2 on n2 (set by node)");
  await sees(page, "#settings header", "No figures from n3");
  const query = { id: "0123456789ab", node: "n1", age_us: 2500000, page: 3, is_write: false, role: null, address: "10.0.0.1", statement: "<img src=x>" };
  await page.route("**/v1/cluster/queries", (route) => route.fulfill({ json: { queries: [query], omitted: 0, missing: [] } }));
  await sees(await go(page, "statements"), "#queries tr", /^0123456789ab2\.50 s3n1–10\.0\.0\.1<img src=x>$/);
  await inspect(page, "running-statements");
});

test("clients are listed with the driver that they name, as text, until they leave", async () => {
  const sockets = await Promise.all([1, 2].map(() => connectCql({ DRIVER_NAME: "<img src=x>", DRIVER_VERSION: "4.1", APPLICATION_NAME: "till" })));
  const page = await open(await newTab(), "clients");
  try {
    await sees(page, "#drivers tr", /^<img src=x>4\.1120$/);
    await sees(page, "#clients tr", /^127[\d.]+n1<img src=x>4\.1till–v420$/);
    await inspect(page, "clients");
  } finally {
    for (const socket of sockets) socket.destroy();
  }
  // A second click ends the pause, and so asks at once.
  await page.dblclick("#pause");
  await sees(page, "#clients", "No CQL client is connected.");
});

/** Opens a CQL connection of version 4 whose STARTUP has these options. @param {Record<string, string>} options */
async function connectCql(options) {
  const pairs = Object.entries({ CQL_VERSION: "3.0.0", ...options });
  const body = Buffer.from([0, pairs.length, ...pairs.flat().flatMap((text) => [0, text.length, ...Buffer.from(text)])]);
  const socket = connect(9042, process.env.CONTACT);
  socket.write(Buffer.from([4, 0, 0, 0, 1, 0, 0, 0, body.length, ...body]));
  await once(socket, "data");
  return socket;
}

test("the policy forbids other hosts and markup from scripts, and no other origin may frame the page", async () => {
  const page = await open(await newTab());
  const other = ORIGIN.replace(":7080", ":7081");
  await page.route(`${other}/`, (route) => route.fulfill({ contentType: "text/html", body: `<iframe src="${ORIGIN}"></iframe>` }));
  await assert.rejects(page.evaluate((url) => fetch(url, { mode: "no-cors" }), other), /Failed to fetch/);
  await assert.rejects(page.evaluate(() => (document.body.innerHTML = "<b>")), /TrustedHTML/);
  await page.goto(other);
  assert.equal(await page.frames()[1].locator("#verdict").count(), 0);
});

test("a paused page asks nothing until it is resumed", async () => {
  const page = await open(await newTab());
  await page.click("#pause");
  const requestCount = () => page.evaluate(() => performance.getEntriesByType("resource").filter((it) => it.startTime > pausedAt).length);
  await page.evaluate(() => (window.pausedAt = performance.now()));
  await sleep(1200);
  assert.equal(await requestCount(), 0);
  await Promise.all([page.waitForResponse("**/v1/status"), page.click("#pause")]);
});

test("the page says that its own node is gone, and recovers without a reload", async () => {
  const page = await open(await newTab());
  await sees(page, "#verdict strong", "OK");
  await cluster("kill", "n1");
  await sees(page, "#verdict", /UNKNOWN\s+No status: the node does not answer/);
  await inspect(page, "no-answer");
  await cluster("start", "n1");
  await sees(page, "#verdict strong", "OK");
  await page.locator("#nodes .problem").waitFor({ state: "hidden" });
});

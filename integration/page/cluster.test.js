// The page of three nodes with TLS and roles. The tests run in order, and later ones use what earlier ones have done.

const assert = require("node:assert/strict");
const { mkdtempSync, readFileSync, readdirSync, rmSync } = require("node:fs");
const { test } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { enlarge, series } = require("./enlarged.js");
const { NARROW, ORIGIN, cluster, column, go, inspect, kula, newTab, open, sees } = require("./harness.js");

const PASSWORD = "only for this test";
const THIRD_ORIGIN = ORIGIN.replace(/\d+(?=:7080)/, (last) => Number(last) + 2);
const COST_SECONDS = Number(process.env.COST_SECONDS ?? 4);

const tabOf = (username) => newTab({ httpCredentials: { username, password: PASSWORD } });
const read = (file) => readFileSync(file, "utf8");

/** The share of a core in percent that n1 takes during `COST_SECONDS`, and its memory afterwards. */
async function cost() {
  const proc = `/proc/${parseInt(read(`${process.env.CLUSTER}/n1/pid`))}`;
  const nanos = () => readdirSync(`${proc}/task`).reduce((sum, task) => sum + parseInt(read(`${proc}/task/${task}/schedstat`)), 0);
  const before = nanos();
  await sleep(COST_SECONDS * 1000);
  const mebibytes = read(`${proc}/status`).match(/VmRSS:\s+(\d+)/)[1] / 1024;
  return `${((nanos() - before) / COST_SECONDS / 1e7).toFixed(2)} % of a core, ${mebibytes.toFixed(1)} MiB`;
}

test("the page needs a role with MONITOR", async () => {
  await kula("cql", "-e", `CREATE ROLE watcher WITH LOGIN = true AND PASSWORD = '${PASSWORD}'`);
  assert.equal((await (await newTab()).request.get("/")).status(), 401);
  const { request } = await tabOf("watcher");
  assert.equal((await request.get("/")).status(), 403);
  await kula("grant", "MONITOR", "on", "everything", "to", "watcher");
  assert.equal((await request.get("/")).status(), 200);
  for (const key of ["a", "b", "c"]) await kula("put", key, "value");
  await kula("flush");
});

test("a hot key is shown only to a role that may read its table", async () => {
  await kula("cql", "-e", "CREATE TABLE kv.hot (k text PRIMARY KEY)");
  await kula("cql", "-e", "INSERT INTO kv.hot (k) VALUES ('secret');".repeat(9));
  const { request } = await tabOf("watcher");
  const hottest = async () => (await (await request.get("/v1/usage?table=kv.hot")).json()).tables[0].hottest[0].key;
  assert.equal(await hottest(), null);
  const page = await open(await tabOf("watcher"), "tables/kv.hot");
  await sees(page, "#hottest td", "hidden: needs SELECT");
  assert.doesNotMatch(await page.content(), /secret/);
  await kula("cql", "-e", "GRANT SELECT ON TABLE kv.hot TO watcher");
  assert.equal(await hottest(), "k = 'secret'");
});

test("the first view weighs at most 150 kB; the node's costs are printed", async (t) => {
  const page = await tabOf("watcher");
  t.diagnostic(`n1 without a page:    ${await cost()}`);
  await open(page);
  t.diagnostic(`n1 with an open page: ${await cost()}`);
  const entries = await page.evaluate(() => performance.getEntries().filter((it) => it.transferSize).map((it) => it.toJSON()));
  const sizes = new Map(entries.map(({ name, transferSize }) => [name, transferSize]));
  const bytes = [...sizes.values()].reduce((sum, size) => sum + size);
  const hour = await page.request.get("/v1/cluster/series?range=1h");
  const hourBytes = JSON.stringify(series(await hour.json(), hour.url(), ["n1", "n2", "n3"])).length;
  t.diagnostic(`files and one answer of each route: ${bytes} bytes; a full hour of three nodes adds ${hourBytes}`);
  assert.ok(sizes.size > 10 && bytes + hourBytes <= 150_000);
});

test("metrics, kula status and the page agree on the version, and the metrics of the process have values", async () => {
  const page = await open(await tabOf("watcher"));
  const version = (await kula("--version")).trim().split(" ")[1];
  assert.equal(await page.locator("#nodes td", { hasText: version }).count(), 3);
  const status = await kula("status").catch((degraded) => degraded.stdout);
  assert.equal(status.split("\n").filter((line) => line.includes(` ${version} `)).length, 3);
  const metrics = await (await page.request.get("/metrics")).text();
  assert.ok(metrics.includes(`kula_build_info{version="${version}"} 1`));
  for (const name of ["ready", "disk_free_bytes", "process_resident_bytes", "process_open_files"]) {
    assert.match(metrics, new RegExp(`^kula_${name} [1-9]`, "m"));
  }
});

test("three healthy nodes fill every tile, also with requests from before the page was opened", async () => {
  const page = await open(await tabOf("watcher"));
  await sees(page, "#verdict strong", "OK");
  await sees(page, "#ring svg", "3 of 3");
  await sees(page, "#tasks tr", /flush.*done.*n1, n2, n3/);
  for (const plot of ["requests", "latency", "cpu", "memory", "load", "disk"]) await seesPeak(page, plot);
  assert.doesNotMatch(await page.textContent("#gaps"), /No figures/);
  await inspect(page, "healthy");
  await page.setViewportSize(NARROW);
  await inspect(page, "narrow");
});

test("each node has a line and a view, and the range stays in the address", async () => {
  const page = await open(await tabOf("watcher"), "nodes");
  await sees(page, "#memory .legend", /^[\d.]+ MiB n1[\d.]+ MiB n2[\d.]+ MiB n3$/);
  await page.click("#ranges >> text=24 h");
  await sees(page, "#plots > header", "a point is 10 min");
  await page.click("#nodes >> text=n3");
  assert.ok(page.url().endsWith("#/nodes/n3?range=24h"));
  await page.reload();
  await sees(page, "#node", /Node n3[^]*Memory[\d.]+ MiBof[^]*the page that n3 serves/);
  await page.locator("#memory").getByRole("img", { name: /^At most [\d.]+ MiB in the last 24 h/ }).waitFor();
  assert.ok(await page.isHidden("#mailboxes"));
  assert.equal(await page.getAttribute("#node a", "href"), `${THIRD_ORIGIN}/#/nodes/n3?range=24h`);
  await sees(await go(page, "nodes/n1"), "#mailboxes li", "storage/commitlog");
  await inspect(page, "node");
});

test("the cluster's figures are the sum of its nodes', whichever node is asked", async () => {
  const { request } = await tabOf("watcher");
  const at = async (origin) => (await request.get(`${origin}/v1/cluster/series?range=10m`)).json();
  const first = await at(ORIGIN);
  const other = await at(THIRD_ORIGIN);
  const memory = first.nodes.map(({ series }) => series.memory_bytes.at(-1));
  assert.ok(memory.length === 3 && memory.every((bytes) => bytes > 1e6));
  assert.equal(first.cluster.memory_bytes.at(-1), memory[0] + memory[1] + memory[2]);
  assert.deepEqual([other.node, other.cluster.memory_bytes[other.at_ms.indexOf(first.at_ms.at(-1))]], ["n3", first.cluster.memory_bytes.at(-1)]);
});

test("the newest backup is shown", async (t) => {
  const page = await open(await tabOf("watcher"));
  await sees(page, "#summary", /Oldest seal\d+ (s|min) agoNewest backupNone known/);
  const store = mkdtempSync(`${process.env.CLUSTER}/backups-`);
  t.after(() => rmSync(store, { recursive: true }));
  await kula("backup", "create", "--to", `file://${store}`);
  await page.dblclick("#pause");
  await sees(page, "#summary dl > :last-child", /^Newest backup\d+ s ago.* UTC$/);
});

/** Waits until a plot has a value above zero. */
const seesPeak = (page, plot) => page.locator(`#${plot}`).getByRole("img", { name: /^At most [0.]*[1-9]/ }).waitFor();

test("a killed node is shown as down by the refresh of each second, in words and shapes", async (t) => {
  const page = await open(await tabOf("watcher"));
  // Timers of more than a second never fire in this tab. The tests of gossip bound the detection, on virtual time.
  const hurried = await tabOf("watcher");
  await hurried.addInitScript(() => {
    const schedule = window.setTimeout;
    window.setTimeout = (run, ms, ...rest) => (ms > 1000 ? 0 : schedule(run, ms, ...rest));
  });
  await open(hurried);
  await cluster("kill", "n2");
  const killed = performance.now();
  await sees(page, "#nodes tbody tr:first-child", /^n2down/);
  const tookMs = Math.round(performance.now() - killed);
  t.diagnostic(`shown as down after ${tookMs} ms`);
  await sees(hurried, "#nodes tbody tr:first-child", /^n2down/);
  await hurried.close();
  await kula("put", "d", "value");
  await assert.rejects(kula("get", "d", "-c", "all"));
  await sees(page, "#ring text", "× n2");
  await sees(page, "#verdict", /DEGRADED[^]*kula explain K0207/);
  await sees(page, "#nodes td", /\d for n2/);
  await sees(page, "#gaps", "No figures from n2: no connection.");
  await sees(page, "#summary", /Memory[\d.]+ MiBwithout n2/);
  await inspect(page, "killed");
  await sees(await open(page, "nodes"), "#memory .legend", /MiB n1– n2/);
  await sees(await go(page, "clients"), "#clients header", "No figures from n2");
});

test("64 nodes (real answers, enlarged) fit, and those in trouble come first", async () => {
  const page = await tabOf("watcher");
  await enlarge(page);
  await open(page);
  const names = await page.locator("#nodes td:first-child").allTextContents();
  assert.deepEqual([names.length, ...names.slice(0, 3)], [64, "n23", "n58", "n1"]);
  assert.equal(await page.locator("#ring .share").count(), 64);
  assert.equal(await page.locator("#tasks tbody tr").count(), 2);
  await sees(page, "#hints .legend", /^9k waiting63 of 64 nodes$/);
  await inspect(page, "64-nodes");
  await page.hover("#requests .u-over");
  await sees(page, "#hints .legend", /^0 waiting63 of 64 nodes, .*\d\d:\d\d/);
  await page.emulateMedia({ colorScheme: "dark" });
  await go(page, "nodes?range=7d");
  await sees(page, "#plots > header", "a point is 60 min");
  await sees(page, "#cpu .legend", "highest of 64");
  await inspect(page, "64-nodes-dark");
  await sees(await go(page, "nodes/n1"), "#mailboxes li", /transport\/link\/n58stuck.*worst of 63/);
  await inspect(page, "64-nodes-mailboxes");
});

test("a table sorts by names and figures, unknown ones last, and its order survives a reload", async () => {
  const page = await tabOf("watcher");
  await enlarge(page);
  await open(page, "nodes");
  const sortBy = async (title, direction) => {
    await page.locator("#nodes").getByRole("button", { name: title, exact: true }).click();
    await sees(page, `#nodes th[aria-sort=${direction}]`, title);
    return column(page, "#nodes", 1);
  };
  await sees(page, "#cpu canvas");
  assert.deepEqual((await sortBy("Node", "ascending")).slice(8, 11), ["n9", "n10", "n11"]);
  assert.equal((await sortBy("Node", "descending"))[0], "n64");
  const largestFirst = await sortBy("Memory", "descending");
  assert.deepEqual([largestFirst[0], largestFirst[63]], ["n64", "n58"]);
  assert.deepEqual(await sortBy("Memory", "ascending"), [...largestFirst.slice(0, 63).toReversed(), "n58"]);
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "Memory");
  await page.reload();
  await sees(page, "#nodes th[aria-sort=ascending]", "Memory");
});

test("the failed read and the hint for the killed node reach the plots", async () => {
  const page = await open(await tabOf("watcher"));
  for (const plot of ["errors", "hints"]) await seesPeak(page, plot);
});

test("each tile names a command or a route that exists", async () => {
  const page = await open(await tabOf("watcher"), "events");
  const commands = await page.locator(".tile header code").allTextContents();
  assert.equal(commands.length, await page.locator(".tile").count());
  for (const command of new Set(commands)) {
    if (command.startsWith("/")) assert.equal((await page.request.get(command)).status(), 200);
    else await kula(...command.split(" ").slice(1), "--help");
  }
});

test("the events begin with the backlog, and new ones follow", async () => {
  const page = await open(await tabOf("watcher"), "events");
  await sees(page, "#events tr", /peer_down.*n2/);
  await cluster("start", "n2");
  // The newest event comes first.
  await sees(page, "#events tbody", /peer_up n2.*peer_down n2/);
  await inspect(page, "events");
});

test("a restarted node still knows its newest backup", async () => {
  await sees(await open(await tabOf("watcher"), "nodes/n2"), "#node dl > :last-child", /^Newest backup\d+ (s|min) ago/);
});

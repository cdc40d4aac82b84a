// The page of a single node without TLS and roles.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { ORIGIN, cluster, inspect, kula, newTab, open, sees } = require("./harness.js");

test("markup in an event stays text, and a refused stream is explained in its tile only", async () => {
  const page = await newTab();
  const event = { ts: "2026-11-03T07:40:12.345Z", level: "WARN", node: "n1", actor: "a", event: "e", msg: "<img src=x>" };
  let answer = { contentType: "text/event-stream", body: `: a comment\n\ndata: ${JSON.stringify(event)}\n\n` };
  await page.route("**/v1/events", (route) => route.fulfill(answer));
  await sees(await open(page), "#events tr", /07:40:12.*warn.*<img src=x>/);
  answer = { status: 429, json: { code: "K0311", detail: "too many" } };
  await sees(await open(page), "#events .problem", "too many (kula explain K0311)");
  assert.equal(await page.locator(".problem:visible").count(), 1);
  assert.deepEqual(page.faults, []);
});

test("a hot key and a statement are shown as text, and the statement without its values", async () => {
  await kula("cql", "-e", "CREATE TABLE kv.hot (k text PRIMARY KEY, v int)");
  await kula("cql", "-e", "INSERT INTO kv.hot (k, v) VALUES ('<img src=x>', 7);".repeat(9));
  const page = await open(await newTab());
  await sees(page, "#tables tr", /kv\.hot.*100% k = '<img src=x>'/);
  await sees(page, "#statements tr", "INSERT INTO kv.hot (k, v) VALUES (?, ..)");
  await inspect(page, "usage");
});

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

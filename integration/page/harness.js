// The browser, the command line, and the checks that every view of the page must pass.

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { after, afterEach } = require("node:test");
const { promisify } = require("node:util");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const { CERTS, CHROMIUM, CLUSTER, CONTACT, INSTALLS, KULA } = process.env;
const ORIGIN = `${CERTS ? "https" : "http"}://${CONTACT}:7080`;
const WIDE = { width: 1360, height: 900 };
const NARROW = { width: 380, height: 800 };

const browser = chromium.launch({
  executablePath: CHROMIUM,
  // Chromium refuses to start its sandbox as root.
  chromiumSandbox: process.getuid() !== 0,
  args: ["--disable-gpu", "--disable-quic"],
});
afterEach(async () => Promise.all((await browser).contexts().map((context) => context.close())));
after(async () => (await browser).close());

/** Runs `kula` as the operator against n1, and returns its standard output. */
async function kula(...words) {
  const env = { PATH: process.env.PATH, KULA_AT: ORIGIN, KULA_BACKUP_PASSPHRASE: "only for these tests", ...(CERTS && { KULA_CERTS: CERTS }) };
  return (await promisify(execFile)(KULA, words, { env })).stdout;
}

const cluster = (...words) => kula("cluster", ...words, "--dir", CLUSTER);

/** An empty tab with its own login. `faults` collects foreign requests, exceptions and violations of the policy. */
async function newTab(options) {
  // The browser does not know the CA of the test's cluster.
  const page = await (await browser).newPage({ baseURL: ORIGIN, viewport: WIDE, ignoreHTTPSErrors: true, ...options });
  page.faults = [];
  page.on("request", (request) => new URL(request.url()).origin === ORIGIN || page.faults.push(request.url()));
  page.on("pageerror", (error) => page.faults.push(error.stack));
  page.on("console", (line) => /Content.Security.Policy|Trusted/i.test(line.text()) && page.faults.push(line.text()));
  return page;
}

/** Waits for a visible element with this text. */
const sees = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();

/** Loads the page anew at the address of a view. The overview is awaited until each tile has its answer. */
async function open(page, view = "") {
  if (page.url().startsWith(ORIGIN)) await page.goto("about:blank");
  await page.goto(`/#/${view}`);
  for (const selector of view ? [] : ["#nodes td", "#ring svg", "#tasks .body *", "#disk canvas", "#summary dd"]) await sees(page, selector);
  return page;
}

/** Changes the view of an open page, as a link does. */
const go = (page, view) => page.evaluate((hash) => (location.hash = hash), `#/${view}`).then(() => page);

/** The texts of a tile's column, which is counted from 1. */
const column = (page, tile, number) => page.locator(`${tile} td:nth-child(${number})`).allTextContents();

/** Keeps a screenshot, and checks the view for faults, for its width and with axe-core. */
async function inspect(page, name) {
  assert.deepEqual(page.faults, []);
  await page.screenshot({ path: `${INSTALLS}/screenshots/${name}.png`, fullPage: true, caret: "initial" });
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page scrolls sideways");
  assert.doesNotMatch(await page.locator("body").innerText(), /undefined|NaN|\[object/);
  await page.evaluate(axe.source);
  const violations = await page.evaluate(async () => (await axe.run({ preload: false, resultTypes: ["violations"] })).violations);
  assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), []);
}

module.exports = { NARROW, ORIGIN, cluster, column, go, inspect, kula, newTab, open, sees };

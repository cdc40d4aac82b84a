// The operations page: which route feeds which view, and how often. Only the routes of the open view are asked.
//
// For most routes the node asks every member, so a larger cluster is asked less often. The ring comes from the
// node's memory and has each member's state: it is read every second, and a change in it fetches the status at once.

import { MENU, address, addressOf, chosenRange } from "./address.js";
import { Poller, follow, get } from "./api.js";
import { showClients } from "./clients.js";
import { find, html, show, showProblem } from "./dom.js";
import { followEvents, showEvents } from "./events.js";
import { showFeeds } from "./feeds.js";
import { time } from "./format.js";
import { showQueries, showSettings } from "./incidents.js";
import { showMailboxes } from "./mailboxes.js";
import { showNode } from "./node.js";
import { showPlots } from "./plots.js";
import { showRing } from "./ring.js";
import { fetchSeries } from "./series.js";
import { showNodes, showStatus, showUnknown } from "./status.js";
import { showSummary } from "./summary.js";
import { showDefinition, showTableUsage } from "./table.js";
import { showTasks } from "./tasks.js";
import { showStatements, showTables, silence } from "./usage.js";

const PAUSE_MS_PER_MEMBER = 150;
const TABLE_USAGE_TILES = ["#table", "#shares", "#hottest", "#largest", "#statements"];
const DEFINITION_TILES = ["#schema", "#options", "#properties", "#indexes"];

/** The last answer of each source, by its name in `SOURCES`. */
const known = {};
/** The name of the node that serves the page, once it has told it. */
let servedBy;
/** The ring's version and its members' states at the last look; null before the first. */
let ringSummary = null;
/** The part of the address that decides what is asked. */
let asked = {};
let isPaused = false;

const clusterPauseMs = () => Math.max(2000, (known.ring?.nodes.length ?? 0) * PAUSE_MS_PER_MEMBER);
const slowPauseMs = () => 2 * clusterPauseMs();
const route = (path) => (signal) => get(path, signal);

/**
 * By name: the views that need the source (all, if none are given), the tiles that show its failure, and its request.
 * A request that gives nothing has nothing new to draw.
 */
const SOURCES = {
  status: { tiles: ["#nodes", "#node", "#feeds"], pauseMs: clusterPauseMs, ask: askStatus },
  ring: { tiles: ["#ring"], pauseMs: () => 1000, ask: askRing },
  series: { views: ["overview", "nodes", "node"], tiles: ["#plots"], pauseMs: slowPauseMs, ask: (signal) => fetchSeries(known.series, chosenRange(), signal) },
  tasks: { views: ["overview"], tiles: ["#tasks"], pauseMs: clusterPauseMs, ask: route("v1/tasks") },
  usage: { views: ["tables", "statements"], tiles: ["#tables", "#statements"], pauseMs: slowPauseMs, ask: askUsage },
  tableUsage: { views: ["table"], tiles: TABLE_USAGE_TILES, pauseMs: slowPauseMs, ask: (signal) => get(`v1/usage?table=${encodeURIComponent(address().name)}`, signal) },
  definition: { views: ["table"], tiles: DEFINITION_TILES, pauseMs: slowPauseMs, ask: askDefinition },
  clients: { views: ["clients", "node"], tiles: ["#drivers", "#clients"], pauseMs: slowPauseMs, ask: route("v1/cluster/clients") },
  queries: { views: ["statements"], tiles: ["#queries"], pauseMs: clusterPauseMs, ask: route("v1/cluster/queries") },
  settings: { views: ["settings"], tiles: ["#settings"], pauseMs: slowPauseMs, ask: route("v1/cluster/config") },
  actors: { views: ["own-node"], tiles: ["#mailboxes"], pauseMs: () => 2000, ask: route("v1/actors") },
  events: { views: ["events"], tiles: ["#events"], pauseMs: () => 3000, ask: (signal) => followEvents(follow("v1/events", signal), (events) => learn("events", events)) },
};

/** By view: draws it from the answers that have come. */
const VIEWS = {
  overview() {
    showSummary(known.status, known.series);
    if (known.ring) showRing(known.ring);
    if (known.status) showNodes(known.status, known.series);
    if (known.tasks) showTasks(known.tasks);
    if (known.status) showFeeds(known.status);
  },
  nodes: () => known.status && showNodes(known.status, known.series),
  node({ name }) {
    showNode(name, known);
    if (known.clients) showClients(known.clients, name);
    if (known.actors) showMailboxes(known.actors);
  },
  tables: () => known.usage && showTables(known.usage, known.usage.schema),
  table({ name }) {
    show("#table h2", `Table ${name}`);
    if (known.definition) showDefinition(known.definition, servedBy);
    if (known.tableUsage) showTableUsage(known.tableUsage);
  },
  statements() {
    if (known.queries) showQueries(known.queries);
    if (known.usage) showStatements([...known.usage.costliest, ...known.usage.slowest], silence(known.usage.silent));
  },
  settings: () => known.settings && showSettings(known.settings),
  clients() {
    if (known.clients) showClients(known.clients, "");
    if (known.status) showFeeds(known.status);
  },
  events: () => known.events && showEvents(known.events),
  unknown() {},
};

async function askStatus(signal) {
  // The smallest answer that names the node. Behind a load balancer it can change, so the series name it too.
  const [status, name] = await Promise.all([get("v1/status", signal), servedBy ?? get("v1/log/levels", signal).then(({ node }) => node)]);
  setServedBy(name);
  showStatus(status);
  show("#updated", `updated ${time(Date.now())} UTC`);
  return status;
}

async function askRing(signal) {
  const ring = await get("v1/ring", signal);
  const summary = `${ring.version} ${ring.nodes.map((node) => node.state)}`;
  if (summary === ringSummary) return undefined;
  if (ringSummary !== null) pollers.status.start();
  ringSummary = summary;
  show("#cluster", "cluster ", ring.cluster);
  return ring;
}

async function askUsage(signal) {
  const [usage, schema] = await Promise.all([get("v1/usage", signal), get("v1/keyspaces", signal)]);
  return { ...usage, schema };
}

async function askDefinition(signal) {
  const [keyspaceName, ...rest] = address().name.split(".");
  const path = `v1/keyspaces/${encodeURIComponent(keyspaceName)}`;
  const [table, keyspace] = await Promise.all([get(`${path}/tables/${encodeURIComponent(rest.join("."))}`, signal), get(path, signal)]);
  return { table, keyspace };
}

function setServedBy(name) {
  if (name === servedBy) return;
  servedBy = name;
  show("#viewpoint", `as ${name} sees it`);
  showTiles();
  if (openViews().includes("own-node")) startOrStop();
}

/** Keeps an answer, and draws the open view. */
function learn(source, answer) {
  if (answer === undefined) return;
  known[source] = answer;
  if (source === "series") setServedBy(answer.node);
  VIEWS[address().view](address());
  if (source === "series") showPlots(answer, address());
}

/** The open view, and `own-node` too if it is that of the node that serves the page. */
function openViews() {
  const { view, name } = address();
  return view === "node" && name === servedBy ? [view, "own-node"] : [view];
}

function pollerOf([source, { tiles, pauseMs, ask }]) {
  async function update(signal) {
    const answer = await ask(signal);
    if (!signal.aborted) learn(source, answer);
  }
  function report(text) {
    for (const tile of tiles) showProblem(tile, text && `Not up to date: ${text}`);
    if (source === "status" && text) showUnknown(text);
  }
  return [source, new Poller({ update, pauseMs, report })];
}

const pollers = Object.fromEntries(Object.entries(SOURCES).map(pollerOf));

/** A page that nobody sees costs the node nothing. */
function startOrStop() {
  for (const [source, { views }] of Object.entries(SOURCES)) {
    const isNeeded = views?.some((view) => openViews().includes(view)) ?? true;
    if (isPaused || document.hidden || !isNeeded) pollers[source].stop();
    else pollers[source].start();
  }
}

function showTiles() {
  for (const tile of document.querySelectorAll("[data-views]")) {
    tile.hidden = !tile.dataset.views.split(" ").some((view) => openViews().includes(view));
  }
}

function setPaused(paused) {
  isPaused = paused;
  show("#pause", isPaused ? "Paused: resume" : "Pause");
  find("#pause").classList.toggle("warn", isPaused);
  startOrStop();
}

/** Shows the view of the address. Another view or range needs answers, so it ends a pause; another order does not. */
function navigate() {
  const at = address();
  const isOtherView = at.view !== asked.view || at.name !== asked.name;
  const isOtherRange = chosenRange() !== asked.range;
  asked = { ...at, range: chosenRange() };
  if (isOtherView) {
    // One table's figures must not pass for those of the next.
    known.tableUsage = known.definition = undefined;
    for (const tile of [...TABLE_USAGE_TILES, ...DEFINITION_TILES]) {
      for (const part of [".body", ".note"]) show(`${tile} ${part}`);
      showProblem(tile, "");
    }
    scrollTo(0, 0);
  }
  document.title = `${at.name || (MENU.get(at.list) ?? "No such view")} · Kula · ${location.hostname}`;
  find("main").dataset.view = at.view;
  show("#views", [...MENU].map(([list, title]) => html("a", { href: addressOf(list), "aria-current": list === at.list && "page" }, title)));
  showTiles();
  VIEWS[at.view](at);
  if (!find("#plots").hidden) showPlots(known.series, at);
  if (isOtherView || isOtherRange) setPaused(false);
}

find("#pause").addEventListener("click", () => setPaused(!isPaused));
document.addEventListener("visibilitychange", startOrStop);
addEventListener("hashchange", navigate);
navigate();

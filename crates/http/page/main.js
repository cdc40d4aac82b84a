// The operations page: which route feeds which tile, and how often.
//
// For status and tasks the node asks every member, so a larger cluster is asked less often. The ring comes from the
// node's memory and has each member's state: it is read every second, and a change in it fetches the status at once.

import { Poller, follow, get } from "./api.js";
import { find, show, showProblem } from "./dom.js";
import { showEvents } from "./events.js";
import { time } from "./format.js";
import { showMailboxes } from "./mailboxes.js";
import { addSamples, latestSampleMs } from "./plots.js";
import { showRing } from "./ring.js";
import { showStatus, showUnknown } from "./status.js";
import { showTasks } from "./tasks.js";
import { showUsage } from "./usage.js";

const PAUSE_MS_PER_MEMBER = 150;

let memberCount = 0;
/** The ring's version and its members' states at the last look; null before the first. */
let ringSummary = null;
let isPaused = false;

const clusterPauseMs = () => Math.max(2000, memberCount * PAUSE_MS_PER_MEMBER);
const reportIn = (selector) => (text) => showProblem(selector, text && `Not up to date: ${text}`);

async function updateStatus(signal) {
  showStatus(await get("v1/status", signal));
  show("#updated", `updated ${time(Date.now())} UTC`);
}

function reportStatus(text) {
  reportIn("#nodes")(text);
  if (text) showUnknown(text);
}

async function updateRing(signal) {
  const ring = await get("v1/ring", signal);
  const summary = `${ring.version} ${ring.nodes.map((node) => node.state)}`;
  if (summary === ringSummary) return;
  if (ringSummary !== null) status.start();
  ringSummary = summary;
  memberCount = ring.nodes.length;
  show("#cluster", "cluster ", ring.cluster);
  showRing(ring);
}

async function updateMailboxes(signal) {
  const actors = await get("v1/actors", signal);
  show("#viewpoint", `as ${actors.node} sees it`);
  showMailboxes(actors);
}

const updateTasks = async (signal) => showTasks(await get("v1/tasks", signal));
const updateUsage = async (signal) => showUsage(await get("v1/usage", signal));
const updatePlots = async (signal) => addSamples(await get(`v1/samples?after_ms=${latestSampleMs()}`, signal));
const updateEvents = (signal) => showEvents(follow("v1/events", signal));

const status = new Poller({ update: updateStatus, pauseMs: clusterPauseMs, report: reportStatus });
const pollers = [
  status,
  new Poller({ update: updateRing, pauseMs: () => 1000, report: reportIn("#ring") }),
  new Poller({ update: updateTasks, pauseMs: clusterPauseMs, report: reportIn("#tasks") }),
  new Poller({ update: updateUsage, pauseMs: () => 2 * clusterPauseMs(), report: reportIn("#usage") }),
  new Poller({ update: updateMailboxes, pauseMs: () => 2000, report: reportIn("#mailboxes") }),
  new Poller({ update: updatePlots, pauseMs: () => 3000, report: reportIn("#plots") }),
  new Poller({ update: updateEvents, pauseMs: () => 3000, report: reportIn("#events") }),
];

/** A page that nobody sees costs the node nothing. */
function startOrStop() {
  for (const poller of pollers) {
    if (isPaused || document.hidden) poller.stop();
    else poller.start();
  }
}

find("#pause").addEventListener("click", () => {
  isPaused = !isPaused;
  show("#pause", isPaused ? "Paused: resume" : "Pause");
  find("#pause").classList.toggle("warn", isPaused);
  startOrStop();
});
document.addEventListener("visibilitychange", startOrStop);
document.title = `Kula · ${location.hostname}`;
startOrStop();

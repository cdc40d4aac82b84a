// This node's latest log lines, from /v1/events, the newest first.

import { badge, html, show, showProblem } from "./dom.js";
import { bytes, duration, micros, moment } from "./format.js";
import { showTable, words } from "./sorted.js";

const EVENTS_MAX = 100;

const toneOf = (level) => (/^(ERR|CRIT)/i.test(level) ? "bad" : /^WARN/i.test(level) ? "warn" : "plain");

const COLUMNS = [
  { title: "UTC", key: ({ ts }) => ts, cell: ({ ts }) => html("small", { title: ts }, moment(ts)) },
  { title: "Level", key: ({ level }) => ["bad", "warn", "plain"].indexOf(toneOf(level)), cell: ({ level }) => badge(toneOf(level), level?.toLowerCase()) },
  { title: "Event", kind: "wraps", key: ({ event }) => event, cell: description },
  words("Actor", ({ actor }) => actor),
];

/** The endings of keys that name a unit, with the format of their values. */
const UNITS = [
  [/_us$/, micros],
  [/_ms$/, (ms) => (ms < 60_000 ? micros(ms * 1000) : duration(ms))],
  [/_bytes$|(?<=^bytes)$/, bytes],
];

/** The event's name and message, then the line's further keys, such as the peer of a link. */
function description({ ts, level, node, actor, event, msg, ...further }) {
  const facts = Object.entries(further).filter(([, value]) => value != null && value !== "").map(fact).join(" · ");
  return [html("b", {}, event), " ", msg !== event?.replaceAll("_", " ") && msg, " ", html("small", { class: "facts" }, facts)];
}

/** `silent: 765 ms` of `"silent_ms":765`. @param {[string, any]} pair */
function fact([key, value]) {
  const [ending, format] = (typeof value === "number" && value >= 0 && UNITS.find(([ending]) => ending.test(key))) || [/$/, inWords];
  return `${key.replace(ending, "").replaceAll("_", " ")}: ${format(value)}`;
}

/** @param {any} value @returns {string} */
function inWords(value) {
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value)) return value.map(inWords).join(", ");
  return typeof value === "string" ? value : JSON.stringify(value);
}

/** Passes on the latest events until their stream fails. Each stream begins with a backlog, so it replaces the one before. */
export async function followEvents(batches, take) {
  let events = [];
  for await (const batch of batches) {
    events = [...batch.toReversed(), ...events].slice(0, EVENTS_MAX);
    showProblem("#events", "");
    take(events);
  }
}

/** @param {any[]} events the newest first */
export function showEvents(events) {
  show("#events .note", events.length > 0 && `of ${events[0].node}`);
  showTable("events", COLUMNS, events, "No events yet.");
}

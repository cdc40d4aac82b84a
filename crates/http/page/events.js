// This node's latest log lines, from /v1/events, the newest first.

import { badge, empty, html, show, showProblem, table } from "./dom.js";
import { time } from "./format.js";

const EVENTS_MAX = 100;

const toneOf = (level) => (/^(ERR|CRIT)/i.test(level) ? "bad" : /^WARN/i.test(level) ? "warn" : "plain");

const COLUMNS = [
  { title: "UTC", cell: ({ ts }) => html("small", { title: ts }, time(ts)) },
  { title: "Level", cell: ({ level }) => badge(toneOf(level), level?.toLowerCase()) },
  { title: "Event", kind: "wraps", cell: description },
];

/** The event's name and message, then the line's further keys, such as the peer of a link. */
function description({ ts, level, node, actor, event, msg, ...further }) {
  const pair = ([key, value]) => `${key}=${typeof value === "string" ? value : JSON.stringify(value)}`;
  const facts = Object.entries(further).map(pair).join(" ");
  return [html("b", {}, event), " ", msg, " ", html("small", { class: "facts", title: facts }, actor, " ", facts)];
}

/** Shows a stream of batches until it fails. Each stream begins with a backlog, so it replaces the one before. */
export async function showEvents(batches) {
  let events = [];
  for await (const batch of batches) {
    events = [...batch.toReversed(), ...events].slice(0, EVENTS_MAX);
    showProblem("#events", "");
    show("#events .note", events.length > 0 && `of ${events[0].node}`);
    show("#events .body", events.length > 0 ? table(COLUMNS, events) : empty("No events yet."));
  }
}

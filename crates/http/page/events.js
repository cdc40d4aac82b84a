// This node's latest log lines, from /v1/events, the newest first.

import { badge, empty, html, show, showProblem, table } from "./dom.js";
import { time } from "./format.js";

const EVENTS_MAX = 100;

const toneOf = (level) => (/^(ERR|CRIT)/i.test(level) ? "bad" : /^WARN/i.test(level) ? "warn" : "plain");

const COLUMNS = [
  { title: "UTC", cell: ({ ts }) => html("small", { title: ts }, time(ts)) },
  { title: "Level", cell: ({ level }) => badge(toneOf(level), level?.toLowerCase()) },
  { title: "Event", kind: "wraps", cell: ({ actor, event, msg }) => [html("b", { title: actor }, event), " ", msg] },
];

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

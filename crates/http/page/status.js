// The verdict and the table of nodes, from /v1/status.

import { badge, find, html, show, table } from "./dom.js";
import { NONE, bytes, count, duration, groups, micros, percent, some } from "./format.js";
import { heatOfWait } from "./mailboxes.js";

const VERDICT_TONES = { ok: "good", degraded: "warn", unavailable: "bad" };
/** Warnings and disagreements below the verdict. A cluster in pieces has dozens. */
const REMARKS_MAX = 4;

export const toneOfState = (state) => ({ up: "good", down: "bad" })[state] ?? "warn";

const COLUMNS = [
  { title: "Node", cell: (node) => html("b", {}, node.name) },
  { title: "State", cell: stateCell },
  { title: "DC / rack", cell: (node) => `${node.dc} / ${node.rack}` },
  { title: "Version", cell: (node) => node.version ?? NONE },
  { title: "Owns", kind: "number", cell: (node) => percent(node.owns) },
  { title: "Data", kind: "number", cell: (node) => bytes(node.load_bytes) },
  { title: "Disk free", kind: "number", cell: (node) => bytes(node.free_bytes) },
  { title: "Hints", kind: "number", cell: hintsCell },
  { title: "Mailbox p99", kind: "number", cell: mailboxCell },
];

export function showStatus({ verdict, sentence, code, nodes, disagreements, warnings = [] }) {
  const remarks = [...warnings, ...disagreements].filter((remark) => !sentence.includes(remark));
  showVerdict(VERDICT_TONES[verdict], verdict, [
    html("p", {}, sentence),
    remarks.slice(0, REMARKS_MAX).map((remark) => html("p", {}, badge("warn", remark))),
    remarks.length > REMARKS_MAX && html("p", {}, `kula status lists ${remarks.length - REMARKS_MAX} more.`),
    code && html("p", {}, "Next: ", html("code", {}, `kula explain ${code}`)),
  ]);
  // Nodes in trouble come first, because a long table scrolls.
  const sorted = nodes.toSorted((one, other) => (stateOf(one) === "up") - (stateOf(other) === "up"));
  show("#nodes .note", [...groups(sorted, stateOf)].map(([state, all]) => `${all.length} ${state}`).join(", "));
  show("#nodes .body", table(COLUMNS, sorted));
}

/** Replaces the verdict, because an old OK must not pass for a current one. */
export function showUnknown(reason) {
  showVerdict("bad", "unknown", [
    html("p", {}, `No status: ${reason}`),
    html("p", {}, "The tiles show the last known state. Every other node serves this page too."),
  ]);
}

function showVerdict(tone, word, paragraphs) {
  find("#verdict").className = tone;
  show("#verdict strong", badge(tone, word.toUpperCase()));
  show("#verdict div", paragraphs);
}

function stateOf({ state, stage, is_member }) {
  if (state !== "up") return state;
  if (!is_member) return "not a member";
  return stage && stage !== "ready" ? stage : state;
}

function stateCell(node) {
  const state = stateOf(node);
  return [badge(toneOfState(state), state), " ", state === node.state && html("small", {}, duration(node.since_ms))];
}

function hintsCell({ hints, hints_to }) {
  return hints ? `${count(hints)} for ${some(hints_to.map(({ target }) => target), 2)}` : count(hints);
}

function mailboxCell({ mailbox, mailbox_p99_us: waitUs }) {
  if (waitUs == null) return NONE;
  return html("span", { class: `chip heat${heatOfWait(waitUs)}`, title: mailbox ?? "" }, micros(waitUs));
}

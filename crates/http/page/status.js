// The verdict and the table of nodes, from /v1/status.

import { addressOf } from "./address.js";
import { badge, find, html, show } from "./dom.js";
import { NONE, bytes, cores, count, duration, groups, micros, percent, some } from "./format.js";
import { heatOfWait } from "./mailboxes.js";
import { figure, showTable, words } from "./sorted.js";

const VERDICT_TONES = { ok: "good", degraded: "warn", unavailable: "bad" };
/** Warnings and disagreements below the verdict. A cluster in pieces has dozens. */
const REMARKS_MAX = 4;

export const toneOfState = (state) => ({ up: "good", down: "bad" })[state] ?? "warn";

/** @param {string} name */
export const nodeLink = (name) => html("a", { href: addressOf("nodes", name) }, html("b", {}, name));

const COLUMNS = [
  { title: "Node", key: (node) => node.name, cell: (node) => nodeLink(node.name) },
  { title: "State", key: stateOf, cell: stateCell },
  words("DC / rack", (node) => `${node.dc} / ${node.rack}`),
  words("Version", (node) => node.version),
  figure("Owns", (node) => node.owns, percent),
  figure("CPU", (node) => node.latest?.cpu_cores, cores),
  figure("Memory", (node) => node.latest?.memory_bytes, bytes),
  figure("Data", (node) => node.load_bytes, bytes),
  figure("Disk free", (node) => node.free_bytes, bytes),
  { title: "Hints", kind: "number", key: (node) => node.hints, cell: hintsCell },
  { title: "Mailbox p99", kind: "number", key: (node) => node.mailbox_p99_us, cell: mailboxCell },
];

export function showStatus({ verdict, sentence, code, disagreements, warnings = [] }) {
  const remarks = [...warnings, ...disagreements].filter((remark) => !sentence.includes(remark));
  showVerdict(VERDICT_TONES[verdict], verdict, [
    html("p", {}, sentence),
    remarks.slice(0, REMARKS_MAX).map((remark) => html("p", {}, badge("warn", remark))),
    remarks.length > REMARKS_MAX && html("p", {}, `kula status lists ${remarks.length - REMARKS_MAX} more.`),
    code && html("p", {}, "Next: ", html("code", {}, `kula explain ${code}`)),
  ]);
}

/** @param {{ nodes: any[] }} status @param {import("./series.js").Series | undefined} series has CPU and memory */
export function showNodes({ nodes }, series) {
  const latest = new Map(series?.nodes.map((member) => [member.name, member.latest]));
  // Nodes in trouble come first, because a long table scrolls.
  const sorted = nodes.toSorted((one, other) => (stateOf(one) === "up") - (stateOf(other) === "up"));
  show("#nodes .note", [...groups(sorted, stateOf)].map(([state, all]) => `${all.length} ${state}`).join(", "));
  showTable("nodes", COLUMNS, sorted.map((node) => ({ ...node, latest: latest.get(node.name) })));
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

export function stateCell(node) {
  const state = stateOf(node);
  return [badge(toneOfState(state), state), " ", state === node.state && html("small", {}, duration(node.since_ms))];
}

export function hintsCell({ hints, hints_to }) {
  return hints ? `${count(hints)} for ${some(hints_to.map(({ target }) => target), 2)}` : count(hints);
}

export function mailboxCell({ mailbox, mailbox_p99_us: waitUs }) {
  if (waitUs == null) return NONE;
  return html("span", { class: `chip heat${heatOfWait(waitUs)}`, title: mailbox ?? "" }, micros(waitUs));
}

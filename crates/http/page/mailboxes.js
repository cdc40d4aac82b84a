// The heat map of this node's mailboxes, from /v1/actors. Each cell also has its figures as text.

import { html, show } from "./dom.js";
import { groups, micros, percent, rate } from "./format.js";

/** The lower bounds of the heats 1 to 4: the 99th percentile of the wait, and the part of the mailbox that is in use. */
const WAITS_US = [100, 1000, 10_000, 100_000];
const FILLS = [0.01, 0.1, 0.25, 0.75];
/** More actors of one kind than this share a cell, as the links to 63 peers do. */
const SIBLINGS_MAX = 8;
/** A longer path gets a cell of double width. */
const PATH_CHARACTERS_MAX = 20;

export const heatOfWait = (waitUs) => WAITS_US.filter((bound) => waitUs >= bound).length;

function heat({ state, wait_us, depth, cap }) {
  if (state === "stuck") return WAITS_US.length;
  return Math.max(heatOfWait(wait_us.p99), FILLS.filter((bound) => depth / cap >= bound).length);
}

export function showMailboxes({ node, actors }) {
  const scale = [`< ${micros(WAITS_US[0])}`, ...WAITS_US.map((bound) => `≥ ${micros(bound)}`)];
  show("#mailboxes .note", `of ${node}: p99 of the wait`);
  show(
    "#mailboxes .body",
    html("ul", {}, [...groups(actors, kindOf).values()].map(cells)),
    html("p", { class: "scale" }, scale.map((text, level) => html("span", { class: `chip heat${level}` }, text))),
  );
}

/** `transport/link` of `transport/link/n2`, and `coordinator` of `coordinator/0`. */
const kindOf = ({ path }) => path.replace(/\/\d+$/, "").split("/", 2).join("/");

function cells(siblings) {
  if (siblings.length <= SIBLINGS_MAX) return siblings.map((actor) => cell(actor));
  const [worst] = siblings.toSorted((one, other) => heat(other) - heat(one) || other.wait_us.p99 - one.wait_us.p99);
  return cell(worst, `worst of ${siblings.length}`);
}

function cell(actor, remark) {
  const { path, state, depth, cap, in_s, busy, shed, restarts, wait_us } = actor;
  const title = `${path}: ${state}, ${rate(in_s)} in, ${percent(busy)} busy, ${shed} refused, ${restarts} restarts`;
  const wait = wait_us.p99 === 0 && state === "idle" ? state : micros(wait_us.p99);
  const remarks = [state === "rising" && state, depth > 0 && `${depth}/${cap}`, remark].filter(Boolean);
  const isWide = path.length > PATH_CHARACTERS_MAX || remark;
  return html("li", { class: `heat${heat(actor)} ${isWide ? "wide" : ""}`, title },
    html("div", {}, path),
    html("b", {}, state === "stuck" ? state : wait),
    ` ${remarks.join(", ")}`,
  );
}

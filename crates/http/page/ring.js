// One ring for each data centre, from /v1/ring: the nodes' shares outside, the partitions in token order inside.
// Angles are in turns, clockwise from the top.

import { empty, html, show, svg } from "./dom.js";
import { percent } from "./format.js";
import { toneOfState } from "./status.js";

const RADIUS = { label: 118, outer: 112, inner: 92, partitions: 84, up: 77, notUp: 66 };
/** With more nodes than this, upright labels would overlap. */
const UPRIGHT_LABELS_MAX = 12;
const LABEL_CHARACTERS_MAX = 8;
const MARKS = { good: "", warn: "▲ ", bad: "× " };

export function showRing(ring) {
  const datacentres = ring.datacentres.filter((dc) => dc.owners.length > 0);
  if (datacentres.length === 0) return show("#ring .body", empty("This node has no ring yet."));
  show("#ring .note", `version ${ring.version}, ${ring.partitions} partitions`);
  show(
    "#ring .body",
    html("div", { class: "rings" }, datacentres.map((dc) => drawing(dc, ring.nodes))),
    html("p", { class: "note" }, "Outside: each node's share. Inside: partitions in token order, long if their first owner is not up."),
  );
}

function drawing(dc, allNodes) {
  const nodes = allNodes.filter((node) => node.dc === dc.name);
  nodes.sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  const owners = dc.owners.map((index) => allNodes[index]);
  let to = 0;
  const arcs = nodes.filter((node) => node.partitions > 0).map((node) => {
    const from = to;
    to += node.partitions / owners.length;
    return svg("g", { class: toneOfState(node.state) },
      svg("title", {}, `${node.name} (${node.address}): ${node.state}, owns ${percent(node.owns)}`),
      svg("path", { class: "share", d: sector(from + 0.0015, to - 0.0015, RADIUS.inner, RADIUS.outer) }),
      svg("path", { class: "partitions", d: partitionsOf(node, owners) }),
      label(node, (from + to) / 2, nodes.length <= UPRIGHT_LABELS_MAX),
    );
  });
  const up = `${nodes.filter((node) => node.state === "up").length} of ${nodes.length}`;
  return svg("svg", { viewBox: "-180 -150 360 300", role: "img", "aria-label": `${up} nodes up in ${dc.name}` },
    arcs,
    svg("text", { class: "total", y: -6 }, up),
    svg("text", { class: "caption", y: 18 }, `up in ${dc.name}`),
  );
}

function partitionsOf(node, owners) {
  const inner = node.state === "up" ? RADIUS.up : RADIUS.notUp;
  const mark = (index) => sector(index / owners.length, (index + 0.7) / owners.length, inner, RADIUS.partitions);
  return owners.map((owner, index) => (owner === node ? mark(index) : "")).join("");
}

function label({ name, state }, turn, isUpright) {
  // Names in one cluster usually differ at their end.
  const short = name.length > LABEL_CHARACTERS_MAX ? `…${name.slice(1 - LABEL_CHARACTERS_MAX)}` : name;
  const text = MARKS[toneOfState(state)] + short;
  const anchor = turn < 0.5 ? "start" : "end";
  if (isUpright) {
    const transform = `translate(${point(turn, RADIUS.label + 7)})`;
    return svg("text", { transform, "text-anchor": Math.abs(turn - 0.5) < 0.03 ? "middle" : anchor }, text);
  }
  const transform = `translate(${point(turn, RADIUS.label)}) rotate(${turn * 360 + (turn < 0.5 ? -90 : 90)})`;
  return svg("text", { class: "radial", transform, "text-anchor": anchor }, text);
}

function point(turn, radius) {
  const angle = turn * 2 * Math.PI;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

/** The outline of the area between two angles and two radii. An arc near a full turn is imprecise, so each has halves. */
function sector(from, to, inner, outer) {
  const arc = (radius, sweep, end) =>
    [(from + to) / 2, end].map((turn) => `A${radius} ${radius} 0 0 ${sweep} ${point(turn, radius)}`).join("");
  return `M${point(from, outer)}${arc(outer, 1, to)}L${point(to, inner)}${arc(inner, 0, from)}Z`;
}

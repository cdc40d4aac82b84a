// The plots of /v1/cluster/series: of the whole cluster, of one node, or with a line for each node.

import { RANGES, addressWith, chosenRange } from "./address.js";
import { Chart } from "./chart.js";
import { find, html, remarks, show } from "./dom.js";
import { bytes, cores, count, duration, micros, moment, perSecond, rate } from "./format.js";
import { gapSentences, startSentences } from "./series.js";

/** @typedef {import("./series.js").Series} Series @typedef {import("./chart.js").Line} Line */

/**
 * By tile: the figures with their names, and the lowest top of the vertical axis. A node's line among the others is the
 * sum of the figures, or the one of `compared`. `ofCluster` says how the nodes' figures become the cluster's.
 */
const PLOTS = [
  { tile: "#requests", format: rate, axis: perSecond, topMin: 1, figures: { reads_s: "reads", writes_s: "writes" } },
  { tile: "#latency", format: micros, topMin: 100, figures: { p99_us: "p99", p50_us: "p50" }, compared: "p99_us", ofCluster: "of all requests" },
  { tile: "#errors", format: rate, axis: perSecond, topMin: 1, figures: { failed_s: "failed", refused_s: "refused" }, colour: "--bad" },
  { tile: "#cpu", format: cores, axis: count, topMin: 0.1, figures: { cpu_cores: "busy" } },
  { tile: "#memory", format: bytes, topMin: 1024, base: 1024, figures: { memory_bytes: "resident" } },
  { tile: "#connections", format: count, topMin: 10, figures: { cql_connections: "of CQL" } },
  { tile: "#load", format: bytes, topMin: 1024, base: 1024, figures: { load_bytes: "stored" } },
  { tile: "#disk", format: bytes, topMin: 1024, base: 1024, figures: { free_bytes: "free" }, ofCluster: "fullest node", isLowBad: true },
  { tile: "#hints", format: count, topMin: 10, figures: { hints: "waiting" } },
];
/** Lines differ in their dashes too, so that no reader depends on colour. The style sheet has the same in the legend. */
const DASHES = [[], [5, 4], [1.5, 2.5]];
const COLOURS = 6;
/** Lines that a legend names. Of more, it names the few highest, or with `isLowBad` the lowest. */
const LEGEND_MAX = 6;
const LEGEND_WORST = 3;

const plots = PLOTS.map((settings) => {
  const plot = { ...settings, lines: [] };
  plot.chart = new Chart(find(`${plot.tile} .chart`), { ...plot, format: plot.axis ?? plot.format }, () => showLegend(plot));
  return plot;
});

/** The time of each point, and for a cluster's plots the words about the nodes that it lacks. */
let points = [];

/** @param {Series | undefined} series @param {import("./address.js").Address} address */
export function showPlots(series, { view, name }) {
  const choice = ([range, label]) => html("a", { href: addressWith("range", range), "aria-current": range === chosenRange() }, label);
  show("#ranges", [...RANGES].map(choice));
  show("#plots h2", { overview: "Whole cluster", nodes: "Each node", node: `Node ${name}` }[view]);
  if (!series) return;
  const { at_ms, now_ms, step_ms, cluster } = series;
  const members = series.nodes.filter((member) => view !== "node" || member.name === name);
  show("#plots > header .note", `a point is ${duration(step_ms)}; times in UTC`);
  show("#gaps", remarks([...gapSentences(members), ...startSentences(series, members)]));
  const lacking = (nodes) => view === "overview" && nodes > 0 && nodes < members.length && `${nodes} of ${members.length} nodes`;
  points = at_ms.map((atMs, index) => ({ atMs: Math.min(atMs, now_ms), lacking: lacking(cluster.nodes[index]) }));
  for (const plot of plots) {
    const compared = plot.compared ? [plot.compared] : Object.keys(plot.figures);
    const own = view === "node" ? members[0]?.series : cluster;
    const lines = view === "nodes"
      ? members.map((member) => ({ name: member.name, values: sumOf(member.series, compared) }))
      : Object.entries(plot.figures).map(([figure, name]) => ({ name, values: sumOf(own, [figure]) }));
    plot.lines = lines.map((line, index) => styled(line, index, view !== "nodes" && plot.colour));
    const notes = { overview: plot.ofCluster ?? "sum", nodes: compared.map((figure) => plot.figures[figure]).join(" and ") };
    show(`${plot.tile} .note`, notes[view]);
    const peak = lines.flatMap(({ values }) => values).reduce((most, value) => (value == null ? most : Math.max(most ?? 0, value)), null);
    find(`${plot.tile} .chart`).ariaLabel = peak == null ? "No figures" : `At most ${plot.format(peak)} in the last ${RANGES.get(series.range)}`;
    plot.chart.draw(points.map(({ atMs }) => atMs), plot.lines, [now_ms - series.points * step_ms, now_ms]);
    showLegend(plot);
  }
}

/** @param {import("./series.js").Columns | null | undefined} columns @param {string[]} figures @returns {(number | null)[]} */
function sumOf(columns, figures) {
  const sum = (index) => figures.reduce((total, figure) => total + columns[figure][index], 0);
  return points.map((_, index) => (columns?.[figures[0]][index] == null ? null : sum(index)));
}

/** @param {{ name: string, values: any[] }} line @param {number} index @param {string | false | undefined} first @returns {Line} */
function styled(line, index, first) {
  const colour = (index === 0 && first) || `--line${index % COLOURS}`;
  const dash = (index + Math.floor(index / COLOURS)) % DASHES.length;
  return { ...line, colour, dash: DASHES[dash], classes: `${colour.slice(2)} dash${dash}` };
}

/** The values under the pointer, or else the newest. @param {(typeof plots)[number]} plot */
function showLegend({ tile, chart, lines, format, isLowBad }) {
  const index = Math.min(chart.pointed ?? Infinity, points.length - 1);
  const worst = (one, other) => (other.values[index] - one.values[index]) * (isLowBad ? -1 : 1);
  const named = lines.length > LEGEND_MAX ? lines.filter(({ values }) => values[index] != null).sort(worst).slice(0, LEGEND_WORST) : lines;
  const entry = ({ name, values, classes }) => html("span", { class: classes }, html("b", {}, format(values[index])), ` ${name}`);
  const { atMs, lacking } = points[index];
  const about = [named !== lines && `${isLowBad ? "lowest" : "highest"} of ${lines.length}`, lacking, chart.pointed !== null && moment(atMs)];
  show(`${tile} .legend`, named.map(entry), html("small", {}, about.filter(Boolean).join(", ")));
}

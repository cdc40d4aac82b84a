// Plots of this node's last hour, from /v1/samples. The first series of a plot is solid, the second dashed.

import { find, html, show, svg } from "./dom.js";
import { bytes, count, duration, micros, rate, time } from "./format.js";

/** By tile: the fields of a sample with their names, and the lowest top of the vertical axis. */
const PLOTS = [
  { tile: "#requests", format: rate, topMin: 1, series: { reads_s: "reads", writes_s: "writes" } },
  { tile: "#errors", format: rate, topMin: 1, series: { failed_s: "failed", refused_s: "refused" } },
  { tile: "#latency", format: micros, topMin: 100, series: { p99_us: "p99", p50_us: "p50" } },
  { tile: "#load", format: bytes, topMin: 1024, series: { load_bytes: "stored" } },
  { tile: "#disk", format: bytes, topMin: 1024, series: { free_bytes: "free" } },
  { tile: "#hints", format: count, topMin: 10, series: { hints: "waiting" } },
];
/** Widths of the time axis. A node that has just started gets the narrowest one that holds its samples. */
const SPANS_MS = [2, 10, 30, 60].map((minutes) => minutes * 60_000);
/** Width and height of a drawing in its own units. The style sheet stretches it. */
const SIZE = 1000;

/** Name of the node that gave the samples. Behind a load balancer it can change. */
let node = null;
let samples = [];
let everyMs = 0;
/** Position of the pointer on the time axis, 0 to 1; null if it is outside of the plots. */
let pointer = null;

export const latestSampleMs = () => samples.at(-1)?.at_ms ?? 0;

export function addSamples(answer) {
  if (answer.node !== node) samples = [];
  node = answer.node;
  const isRecent = ({ at_ms }) => at_ms <= answer.now_ms && at_ms >= answer.now_ms - SPANS_MS.at(-1);
  samples = [...samples, ...answer.samples].filter(isRecent);
  everyMs = answer.every_ms;
  for (const { tile } of PLOTS) show(`${tile} .note`, `of ${answer.node}`);
  draw();
}

function draw() {
  if (samples.length === 0) return;
  const endMs = latestSampleMs();
  const spanMs = SPANS_MS.find((span) => endMs - span <= samples[0].at_ms);
  const x = (sample) => SIZE * (1 - (endMs - sample.at_ms) / spanMs);
  const distance = (sample) => Math.abs(x(sample) - SIZE * (pointer ?? 1));
  const chosen = samples.reduce((best, sample) => (distance(sample) < distance(best) ? sample : best));
  const ticks = [`${duration(spanMs)} ago`, `${duration(spanMs / 2)} ago`, "now"];
  for (const plot of PLOTS) show(`${plot.tile} .body`, legend(plot, chosen), chart(plot, x, chosen, ticks));
}

function legend({ series, format }, sample) {
  const entry = ([field, name], index) =>
    html("span", { class: `series${index}` }, html("b", {}, sample[field] == null ? "n/a" : format(sample[field])), ` ${name}`);
  const at = pointer !== null && html("small", {}, time(sample.at_ms));
  return html("p", { class: "legend" }, Object.entries(series).map(entry), at);
}

function chart({ series, format, topMin }, x, chosen, ticks) {
  const fields = Object.keys(series);
  const peak = Math.max(...fields.flatMap((field) => samples.map((sample) => sample[field] ?? 0)));
  const top = roundUp(Math.max(peak, topMin), format === bytes ? 1024 : 1000);
  const curve = (field, index) => svg("g", { class: `series${index}` }, runs(field).map((run) => {
    const points = run.map((sample) => `${x(sample).toFixed(1)} ${(SIZE * (1 - sample[field] / top)).toFixed(1)}`);
    return [
      index === 0 && svg("path", { class: "area", d: `M${points.join("L")}V${SIZE}H${x(run[0])}Z` }),
      svg("path", { class: run.length > 1 ? "line" : "line dot", d: `M${points.join("L")}h0` }),
    ];
  }));
  const axis = (name, labels) => html("div", { class: name }, labels.map((text) => html("small", {}, text)));
  return html("div", { class: "chart", role: "img", "aria-label": `At most ${format(peak)} since ${ticks[0]}` },
    axis("values", [format(top), format(top / 2), "0"]),
    svg("svg", { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" },
      svg("path", { class: "grid", d: [0, SIZE / 2, SIZE].map((y) => `M0 ${y}H${SIZE}`).join("") }),
      fields.map(curve),
      pointer !== null && svg("path", { class: "cursor", d: `M${x(chosen)} 0V${SIZE}` }),
    ),
    axis("times", ticks),
  );
}

/** Runs of consecutive samples that have this field. A line must not bridge a time of which nothing is known. */
function runs(field) {
  const found = [];
  for (const sample of samples.filter((sample) => sample[field] != null)) {
    const run = found.at(-1);
    if (run && sample.at_ms - run.at(-1).at_ms < 1.5 * everyMs) run.push(sample);
    else found.push([sample]);
  }
  return found;
}

/** The next round number at or above `value`, whose units are powers of `base`. */
function roundUp(value, base) {
  if (value > base) return base * roundUp(value / base, base);
  return [1, 2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600, base].find((round) => round >= value);
}

for (const type of ["pointermove", "pointerleave"]) {
  find("#plots").addEventListener(type, (event) => {
    const box = event.target.closest("svg")?.getBoundingClientRect();
    pointer = box ? (event.clientX - box.left) / box.width : null;
    draw();
  });
}

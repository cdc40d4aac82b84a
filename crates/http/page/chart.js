// One plot on a canvas, drawn by uPlot (`vendor/`). All plots share one pointer, and their times are in UTC.

import { day, time } from "./format.js";

/**
 * @typedef {{ name: string, values: (number | null)[], colour: string, dash: number[] }} Line `colour` is a CSS variable
 * @typedef {{ format: (value: number) => string, topMin: number, base?: number }} Scale `base` is the step of its units
 */

const HEIGHT = 132;
const FONT = '11px -apple-system, "Segoe UI", Roboto, "Liberation Sans", sans-serif';
const [MINUTE_MS, DAY_MS] = [60_000, 86_400_000];
const TICKS_MS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880, 5760].map((minutes) => minutes * MINUTE_MS);
/** With more lines than this, each is thin and has no mark at the pointer. */
const FEW_LINES = 8;

/** A canvas cannot use CSS variables, so they are read at each drawing. @param {string} name */
const colour = (name) => () => getComputedStyle(document.documentElement).getPropertyValue(name);

/** The next round number at or above `value`, whose units are powers of `base`. @param {number} value @param {number} base */
function roundUp(value, base) {
  if (value > base) return base * roundUp(value / base, base);
  return [0.1, 0.2, 0.4, 0.6, 1, 2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600, base].find((round) => round >= value);
}

/** The points without a neighbour, which a line alone would not show. @param {uPlot} plot @param {number} index */
function lonePoints(plot, index) {
  const values = plot.data[index];
  return [...values.keys()].filter((at) => values[at] != null && values[at - 1] == null && values[at + 1] == null);
}

export class Chart {
  #element;
  #scale;
  #onPoint;
  /** @type {uPlot | undefined} */
  #plot;
  /** The names of the lines that `#plot` was made for. */
  #names = "";
  #span = [0, 1];

  /** @param {HTMLElement} element @param {Scale} scale @param {() => void} onPoint is called when `pointed` may have changed */
  constructor(element, scale, onPoint) {
    [this.#element, this.#scale, this.#onPoint] = [element, scale, onPoint];
    const fit = () => element.clientWidth > 0 && this.#plot?.setSize({ width: element.clientWidth, height: HEIGHT });
    new ResizeObserver(fit).observe(element);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#plot?.redraw());
  }

  /** @returns {number | null} the index of the point under the pointer */
  get pointed() {
    return this.#plot?.cursor.idx ?? null;
  }

  /** @param {number[]} timesMs @param {Line[]} lines @param {[number, number]} span the ends of the time axis */
  draw(timesMs, lines, span) {
    const data = [timesMs, ...lines.map(({ values }) => values)];
    const names = JSON.stringify(lines.map(({ name }) => name));
    this.#span = span;
    if (names === this.#names) return this.#plot.setData(data);
    this.#plot?.destroy();
    this.#names = names;
    this.#plot = new uPlot(this.#options(lines), data, this.#element);
  }

  /** @param {Line[]} lines */
  #options(lines) {
    const { format, topMin, base = 1000 } = this.#scale;
    const isFew = lines.length <= FEW_LINES;
    const axis = { stroke: colour("--muted"), font: FONT, ticks: { show: false }, grid: { stroke: colour("--rule"), width: 1 } };
    const series = (line) => ({
      stroke: colour(line.colour),
      width: isFew ? 1.5 : 1,
      dash: line.dash.map((length) => length * devicePixelRatio),
      points: { show: false, filter: lonePoints, size: 5, fill: colour(line.colour) },
    });
    return {
      width: this.#element.clientWidth,
      height: HEIGHT,
      padding: [8, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, sync: { key: "plots" }, ...(!isFew && { points: { show: false } }) },
      scales: {
        x: { time: false, range: () => this.#span },
        y: { range: (_plot, _least, most) => [0, roundUp(Math.max(most ?? 0, topMin), base)] },
      },
      axes: [
        { ...axis, size: 22, space: 56, incrs: TICKS_MS, values: (_, ticks) => ticks.map((at) => (at % DAY_MS ? time(at).slice(0, 5) : day(at))) },
        { ...axis, size: 60, splits: (_plot, _axis, _least, top) => [0, top / 2, top], values: (_, ticks) => ticks.map((tick) => (tick ? format(tick) : "0")) },
      ],
      series: [{}, ...lines.map(series)],
      hooks: { setCursor: [this.#onPoint] },
    };
  }
}

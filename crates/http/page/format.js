// Numbers with their units, and other short texts. An unknown value is a dash.

export const NONE = "–";

function scaled(value, step, units) {
  if (value == null) return NONE;
  if (Math.round(value) >= step && units.length > 1) return scaled(value / step, step, units.slice(1));
  if (value > 0 && value < 0.005) return `< 0.01${units[0]}`;
  return Number(value.toFixed(value >= 100 ? 0 : value >= 10 ? 1 : 2)) + units[0];
}

export const count = (value) => scaled(value, 1000, ["", "k", "M", "G"]);
export const perSecond = (value) => `${count(value)}/s`;
export const cores = (value) => (value == null ? NONE : `${count(value)} ${count(value) === "1" ? "core" : "cores"}`);
export const bytes = (value) => scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB"]);
export const micros = (value) => scaled(value, 1000, [" µs", " ms", " s"]);
export const percent = (share) => `${(share * 100).toFixed(1)}%`;

/** A rate in the shortest unit of time in which it reaches one. @param {number | null | undefined} value per second */
export function rate(value) {
  if (value == null) return NONE;
  const [seconds, unit] = [[1, "s"], [60, "min"]].find(([seconds]) => value === 0 || value * seconds >= 0.95) ?? [3600, "h"];
  return `${count(Number((value * seconds).toFixed(1)) || value * seconds)}/${unit}`;
}

export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

/** The time of day in UTC, as in the node's log. `at` is in ms since 1970 or in RFC 3339. */
export const time = (at) => new Date(at).toJSON()?.slice(11, 19) ?? NONE;

/** @param {number} ms */
export const ago = (ms) => `${duration(Math.max(0, ms))} ago`;

/** `3 Nov`, in UTC. @param {number | string} at */
export const day = (at) => new Date(at).toLocaleDateString("en-GB", { day: "numeric", month: "short", timeZone: "UTC" });

/** The time of day in UTC, after the date unless that is today's. @param {number | string} at */
export const moment = (at) => (day(at) === day(Date.now()) ? time(at) : `${day(at)} ${time(at)}`);

/** `3 Nov 2026, 07:40 UTC`. @param {number} at */
export const dateAndTime = (at) => `${day(at)} ${new Date(at).getUTCFullYear()}, ${time(at).slice(0, 5)} UTC`;

/** The first `most` texts, and the number of the others. */
export const some = (texts, most) =>
  texts.slice(0, most).join(", ") + (texts.length > most ? ` and ${texts.length - most} more` : "");

/** A Map from each key to its items, in the order of first appearance. */
export function groups(items, keyOf) {
  const found = new Map(items.map((item) => [keyOf(item), []]));
  for (const item of items) found.get(keyOf(item)).push(item);
  return found;
}

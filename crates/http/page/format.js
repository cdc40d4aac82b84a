// Numbers with their units, and other short texts. An unknown value is a dash.

export const NONE = "–";

function scaled(value, step, units) {
  if (value == null) return NONE;
  if (value >= step && units.length > 1) return scaled(value / step, step, units.slice(1));
  return (value >= 100 ? Math.round(value) : Number(value.toPrecision(3))) + units[0];
}

export const count = (value) => scaled(value, 1000, ["", "k", "M", "G"]);
export const rate = (value) => (value == null ? NONE : `${count(value)}/s`);
export const bytes = (value) => scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB"]);
export const micros = (value) => scaled(value, 1000, [" µs", " ms", " s"]);
export const percent = (share) => `${(share * 100).toFixed(1)}%`;

export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

/** The time of day in UTC, as in the node's log. `at` is in ms since 1970 or in RFC 3339. */
export const time = (at) => new Date(at).toJSON()?.slice(11, 19) ?? NONE;

/** The first `most` texts, and the number of the others. */
export const some = (texts, most) =>
  texts.slice(0, most).join(", ") + (texts.length > most ? ` and ${texts.length - most} more` : "");

/** A Map from each key to its items, in the order of first appearance. */
export function groups(items, keyOf) {
  const found = new Map(items.map((item) => [keyOf(item), []]));
  for (const item of items) found.get(keyOf(item)).push(item);
  return found;
}

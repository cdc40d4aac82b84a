// The address of a view, such as `#/nodes/n2?range=24h`. It holds every choice of the reader, so that a link shows the same.

/** @typedef {{ view: string, name: string, choices: URLSearchParams }} Address `name` is that of a node or table. */

/** The ranges of /v1/cluster/series with their labels. The first is the default. */
export const RANGES = new Map([["10m", "10 min"], ["1h", "1 h"], ["6h", "6 h"], ["24h", "24 h"], ["7d", "7 d"]]);
/** The views of the menu by their path, with their titles. */
export const MENU = new Map([
  ["", "Overview"], ["nodes", "Nodes"], ["tables", "Tables"], ["statements", "Statements"], ["clients", "Clients"], ["settings", "Settings"], ["events", "Events"],
]);
/** The views of one item, by the path of their list. */
const ITEMS = new Map([["nodes", "node"], ["tables", "table"]]);

/** @returns {Address & { list: string }} where `list` is the path of the view's entry in the menu */
export function address() {
  const [, list, item, query] = location.hash.match(/^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/);
  const choices = new URLSearchParams(query);
  const name = decoded(item);
  const view = name === "" ? MENU.has(list) && (list || "overview") : name !== null && ITEMS.get(list);
  return { view: view || "unknown", list, name: name ?? "", choices };
}

/** @param {string} text @returns {string | null} null for a broken escape */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return null;
  }
}

/** @returns {string} the chosen range, or the default in place of an unknown one */
export function chosenRange() {
  const range = address().choices.get("range");
  return RANGES.has(range) ? range : [...RANGES.keys()][0];
}

/**
 * The address of a list, or of one of its items. It keeps the chosen range.
 * @param {string} list @param {string} [name] @returns {string}
 */
export function addressOf(list, name) {
  const query = address().choices.has("range") ? `?range=${chosenRange()}` : "";
  return `#/${list}${name ? `/${encodeURIComponent(name)}` : ""}${query}`;
}

/** The current address with one choice changed. @param {string} key @param {string} value @returns {string} */
export function addressWith(key, value) {
  const { choices } = address();
  choices.set(key, value);
  return `${location.hash.split("?")[0] || "#/"}?${choices}`;
}

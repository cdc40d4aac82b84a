// The settings in force and the running statements of all members, from /v1/cluster/config and /v1/cluster/queries.

import { badge, html, remarks, show } from "./dom.js";
import { bytes, count, some } from "./format.js";
import { gapSentences } from "./series.js";
import { figure, showTable, words } from "./sorted.js";
import { nodeLink } from "./status.js";

const ORIGINS = { cluster: "set for all nodes", node: "set by node", runtime: "changed until the restart" };
/** @param {string} origin @returns {string} */
const originOf = (origin) => ORIGINS[origin] ?? origin;

/** The settings whose numbers are bytes. A test of `kula config show` holds the list to the table of keys. */
const SIZES = new Set([
  "audit.total", "changes.total", "coordinator.memory", "guardrails.collection_size_fail_threshold", "guardrails.collection_size_warn_threshold",
  "hints.max_bytes", "hints.rate", "node.memory", "repair.budget", "storage.cache", "storage.commitlog_segment", "storage.commitlog_total",
  "storage.compaction_rate", "storage.filters", "storage.memtable_heap", "storage.reserve", "streaming.rate", "streaming.sstables_from",
]);

/** A size that its unit rounds keeps its number too, so that different values never look alike. @param {string} key @param {string} value */
function valueOf(key, value) {
  if (!SIZES.has(key) || !/^\d+$/.test(value) || Number(value) < 1024) return value;
  const shown = bytes(Number(value));
  const [number, unit] = shown.split(" ");
  return Number(number) * 1024 ** " KMGTP".indexOf(unit[0]) === Number(value) ? shown : `${shown} (${value})`;
}

const OF_SETTINGS = [
  { title: "Setting", key: ({ key }) => key, cell: ({ key }) => html("code", {}, key) },
  words("Value", ({ key, value }) => valueOf(key, value) || null, "wraps"),
  words("From", ({ origin }) => originOf(origin)),
  words("Changes by", ({ changeable }) => (changeable ? "kula config set" : null)),
  {
    title: "Differs",
    kind: "wraps",
    key: ({ elsewhere }) => elsewhere.length,
    cell: ({ key, elsewhere }) => elsewhere.map(({ value, origin, nodes }) => html("div", {}, badge("warn", `${valueOf(key, value)} on ${some(nodes, 4)} (${originOf(origin)})`))),
  },
];

const OF_QUERIES = [
  { title: "Id", cell: ({ id }) => html("code", {}, id) },
  figure("Age", ({ age_us }) => age_us, (micros) => `${(micros / 1e6).toFixed(2)} s`),
  figure("Page", ({ page, is_write }) => (is_write ? null : page), (page) => (page ? count(page) : "–")),
  { title: "Node", key: ({ node }) => node, cell: ({ node }) => nodeLink(node) },
  words("Role", ({ role }) => role),
  words("Client", ({ address }) => address),
  { title: "Statement", kind: "wraps", cell: ({ statement }) => html("code", {}, statement) },
];

/** @param {{ node: string, settings: any[], missing: any[] }} answer */
export function showSettings({ node, settings, missing }) {
  // An operator looks for the settings that differ or were changed, so those come first.
  const rank = ({ elsewhere, origin }) => (elsewhere.length > 0 ? 0 : origin in ORIGINS ? 1 : 2);
  show("#settings h2", `Settings in force on ${node}`);
  show("#settings .note", remarks(gapSentences(missing)));
  showTable("settings", OF_SETTINGS, settings.toSorted((one, other) => rank(one) - rank(other)));
}

/** @param {{ queries: any[], omitted: number, missing: any[] }} answer */
export function showQueries({ queries, omitted, missing }) {
  const cut = omitted > 0 ? [`Younger statements are left out: ${count(omitted)}.`] : [];
  show("#queries .note", remarks([...gapSentences(missing), ...cut]));
  showTable("queries", OF_QUERIES, queries, "No statement is running.");
}

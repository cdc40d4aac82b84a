// The view of one table: its definition from /v1/keyspaces, and its use from /v1/usage.

import { badge, facts, html, show } from "./dom.js";
import { NONE, bytes, count, micros, percent, rate, some } from "./format.js";
import { figure, showTable, words } from "./sorted.js";
import { nodeLink } from "./status.js";
import { OF_REQUESTS, showStatements, silence } from "./usage.js";

const OF_COLUMNS = [
  { title: "Name", key: ({ name }) => name, cell: ({ name }) => html("b", {}, name) },
  words("Type", ({ type }) => type, "wraps"),
  words("Kind", ({ kind }) => kind),
];
const OF_PROPERTIES = [words("Option", ([name]) => name), words("Value", ([, value]) => value, "wraps")];
/** The options that decide what happens to data come first. */
const LEADING = ["comment", "default_time_to_live", "gc_grace_seconds", "cdc", "compaction", "compression"];
const OF_INDEXES = [
  { title: "Name", key: ({ name }) => name, cell: ({ name }) => html("b", {}, name) },
  words("Target", ({ target }) => target),
  words("Options", ({ options = {} }) => Object.entries(options).map((pair) => pair.join(": ")).join(", ") || null, "wraps"),
  { title: "State", key: ({ built_percent }) => built_percent, cell: indexState },
  figure("Disk", ({ disk_bytes }) => disk_bytes, bytes),
  figure("Memory", ({ memory_bytes }) => memory_bytes, bytes),
];
const OF_NODES = [
  { title: "Node", key: ({ name }) => name, cell: ({ name }) => nodeLink(name) },
  ...OF_REQUESTS,
  figure("Disk", ({ stored }) => stored?.disk_bytes, bytes),
  figure("Indexes and views", ({ index_bytes }) => index_bytes, bytes),
  figure("Memtables", ({ stored }) => stored?.memtable_bytes, bytes),
  figure("SSTables", ({ stored }) => stored?.sstables, count),
  figure("Rows in SSTables", ({ stored }) => stored?.rows, count),
  figure("Tombstones", ({ stored }) => stored?.tombstones, count),
];
const KEY = { title: "Key", kind: "wraps", key: ({ key }) => key, cell: ({ key }) => key ?? html("small", {}, "hidden: needs SELECT on the table") };

/** @param {{ state: string, built_percent: number }} index */
function indexState({ state, built_percent }) {
  return state === "ready" ? badge("good", state) : badge("warn", `${state}, ${built_percent}%`);
}

/** @param {{ table: any, keyspace: any }} definition the answers for the table and its keyspace @param {string} [servedBy] */
export function showDefinition({ table, keyspace }, servedBy) {
  const masks = new Map(Object.entries(table.masks ?? {}));
  const ofMasks = masks.size > 0 ? [words("Mask", ({ name }) => masks.get(name), "wraps")] : [];
  showTable("schema", [...OF_COLUMNS, ...ofMasks], [
    ...table.partition_key.map((column) => ({ ...column, kind: "partition key" })),
    ...table.clustering.map((column) => ({ ...column, kind: `clustering, ${column.order}` })),
    ...table.columns,
  ]);
  const copies = typeof keyspace.rf === "object" ? Object.entries(keyspace.rf).map(([dc, rf]) => `${rf} in ${dc}`).join(", ") : keyspace.rf;
  const options = [["kind", table.kind], ["replication factor", copies], ["mode", keyspace.mode], ...Object.entries(table.options)];
  show("#options .body", facts(options.map(([name, value]) => [name, `${value}` || NONE])));
  const properties = Object.entries(table.cql_options ?? {});
  showTable("properties", OF_PROPERTIES, properties.sort(([one], [other]) => LEADING.includes(other) - LEADING.includes(one)));
  show("#indexes .note", table.indexes && servedBy && `state and sizes on ${servedBy}`);
  showTable("indexes", OF_INDEXES, table.indexes ?? [], "The table has no index.");
}

/** @param {{ tables: any[], silent: string[], details: { statements: any[], nodes: any[] } }} usage of one table */
export function showTableUsage({ tables: [table], silent, details }) {
  if (!table) return;
  const { reads, writes, stored } = table;
  const latencies = ({ p50_us, p99_us }) => p99_us != null && html("small", {}, `p50 ${micros(p50_us)}, p99 ${micros(p99_us)}`);
  show("#table .note", silence(silent));
  show("#table .body", facts([
    ["Reads", [rate(reads.per_second), latencies(reads)]],
    ["Writes", [rate(writes.per_second), latencies(writes)]],
    ["Disk, with all copies", diskTotal(stored, details.nodes)],
    ["SSTables", [count(stored.sstables), html("small", {}, `${count(table.sstables_per_read)} per read`)]],
    ["Tombstones", [count(stored.tombstones), html("small", {}, `${count(table.tombstones_per_read)} per read`)]],
    ["Compaction backlog", bytes(stored.compaction_backlog_bytes)],
  ]));
  showTable("shares", OF_NODES, [...details.nodes, ...silent.map((name) => ({ name }))]);
  showTable("hottest", [KEY, figure("Share of requests", ({ amount }) => amount / 100, percent)], table.hottest, "No key stands out in the last minute.");
  showTable("largest", [KEY, figure("Size", ({ amount }) => amount, bytes)], table.largest, "No partition is large.");
  showStatements(details.statements, [silence(silent)]);
}

/** The table's SSTables with its indexes and views. @param {any} stored @param {any[]} nodes */
function diskTotal({ disk_bytes, memtable_bytes }, nodes) {
  const indexBytes = nodes.reduce((sum, { index_bytes }) => sum + (index_bytes ?? 0), 0);
  const untold = nodes.filter(({ index_bytes }) => index_bytes == null).map(({ name }) => name);
  return [
    bytes(disk_bytes + indexBytes),
    indexBytes > 0 && html("small", {}, `${bytes(indexBytes)} of it in indexes and views`),
    untold.length > 0 && html("small", {}, `indexes on ${some(untold, 2)} are not counted`),
    html("small", {}, `and ${bytes(memtable_bytes)} in memtables`),
  ];
}

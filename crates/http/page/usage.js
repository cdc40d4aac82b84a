// Tables and statements, from /v1/usage. The node leaves out the keys that the role may not read.

import { addressOf } from "./address.js";
import { badge, html, show } from "./dom.js";
import { NONE, bytes, count, micros, rate, some } from "./format.js";
import { figure, showTable, words } from "./sorted.js";

const partition = (title, listOf, amount) => ({
  title,
  key: (row) => listOf(row)?.[0]?.amount,
  cell: (row) => listOf(row)?.slice(0, 1).map((first) => [amount(first.amount), " ", html("small", { class: "key" }, first.key ?? "")])[0] ?? NONE,
});

export const OF_REQUESTS = [
  figure("Reads", ({ reads }) => reads?.per_second, rate),
  figure("Read p99", ({ reads }) => reads?.p99_us, micros),
  figure("Writes", ({ writes }) => writes?.per_second, rate),
  figure("Write p99", ({ writes }) => writes?.p99_us, micros),
];

const OF_TABLES = [
  { title: "Table", key: ({ table }) => table, cell: ({ table }) => html("a", { href: addressOf("tables", table) }, html("b", {}, table)) },
  ...OF_REQUESTS,
  figure("Disk", ({ stored }) => stored?.disk_bytes, bytes),
  figure("Memtables", ({ stored }) => stored?.memtable_bytes, bytes),
  figure("SSTables", ({ stored }) => stored?.sstables, count),
  figure("Backlog", ({ stored }) => stored?.compaction_backlog_bytes, bytes),
  figure("SSTables/read", (row) => row.sstables_per_read, count),
  figure("Tombstones/read", (row) => row.tombstones_per_read, count),
  partition("Hottest", ({ hottest }) => hottest, (percent) => `${Math.round(percent)}%`),
  partition("Largest", ({ largest }) => largest, bytes),
];

const OF_STATEMENTS = [
  words("Statement", ({ text }) => text, "wraps statement"),
  figure("Rate", ({ executions }) => executions.per_second, rate),
  figure("p50", ({ executions }) => executions.p50_us, micros),
  figure("p99", ({ executions }) => executions.p99_us, micros),
  figure("Longest", ({ executions }) => executions.max_us, micros),
  figure("Time per second", ({ executions }) => executions.concurrency * 1e6, micros),
];

/** @param {string[]} silent the members whose figures are missing */
export const silence = (silent) => silent.length > 0 && badge("warn", `no answer from ${some(silent, 3)}`);

/** The tables in use come first. @param {{ tables: any[], silent: string[] }} usage @param {{ keyspaces: any[] }} schema */
export function showTables({ tables, silent }, { keyspaces }) {
  const used = new Set(tables.map(({ table }) => table));
  const names = keyspaces.flatMap((keyspace) => keyspace.tables.map(({ name }) => `${keyspace.name}.${name}`));
  show("#tables .note", "requests of the last minute; sizes with all copies ", silence(silent));
  showTable("tables", OF_TABLES, [...tables, ...names.filter((name) => !used.has(name)).map((table) => ({ table }))], "There is no table.");
}

/** @param {{ text: string, executions: any }[]} statements in which one may occur twice @param {any} lacking words about missing nodes */
export function showStatements(statements, lacking) {
  show("#statements .note", "the costliest of the last minute, without values ", lacking);
  showTable("statements", OF_STATEMENTS, [...new Map(statements.map((it) => [it.text, it])).values()], "No CQL statements in the last minute.");
}

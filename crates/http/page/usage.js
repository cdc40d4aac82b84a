// Tables and statements, from /v1/usage. The node leaves out the keys that the role may not read.

import { empty, html, show, table } from "./dom.js";
import { NONE, bytes, count, micros, rate, some } from "./format.js";

const TABLES_MAX = 50;

const number = (title, cell) => ({ title, kind: "number", cell });
const partition = ([first], amount) => (first ? [amount(first.amount), " ", html("small", {}, first.key ?? "")] : NONE);

const OF_TABLES = [
  { title: "Table", cell: (row) => html("b", {}, row.table) },
  number("Reads", ({ reads }) => rate(reads.per_second)),
  number("Read p99", ({ reads }) => micros(reads.p99_us)),
  number("Writes", ({ writes }) => rate(writes.per_second)),
  number("Write p99", ({ writes }) => micros(writes.p99_us)),
  number("Disk", ({ stored }) => bytes(stored.disk_bytes)),
  number("SSTables", ({ stored }) => count(stored.sstables)),
  number("Backlog", ({ stored }) => bytes(stored.compaction_backlog_bytes)),
  number("SSTables/read", (row) => count(row.sstables_per_read)),
  number("Tombstones/read", (row) => count(row.tombstones_per_read)),
  { title: "Hottest", cell: ({ hottest }) => partition(hottest, (percent) => `${Math.round(percent)}%`) },
  { title: "Largest", cell: ({ largest }) => partition(largest, bytes) },
];

const OF_STATEMENTS = [
  number("Rate", ({ executions }) => rate(executions.per_second)),
  number("p99", ({ executions }) => micros(executions.p99_us)),
  number("Longest", ({ executions }) => micros(executions.max_us)),
  { title: "Statement", kind: "wraps", cell: ({ text }) => text },
];

export function showUsage({ tables, costliest, slowest, silent }) {
  const statements = [...new Map([...costliest, ...slowest].map((it) => [it.text, it])).values()];
  show("#tables .note", silent.length > 0 && `no answer from ${some(silent, 3)}`);
  show("#tables .body", tables.length > 0 ? table(OF_TABLES, tables.slice(0, TABLES_MAX)) : empty("No table has data or requests."));
  show("#statements .body", statements.length > 0 ? table(OF_STATEMENTS, statements) : empty("No CQL statements in the last minute."));
}

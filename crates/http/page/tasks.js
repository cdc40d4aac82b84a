// Long jobs, from /v1/tasks. The nodes on which a task is in the same state share a row.

import { badge, html, show } from "./dom.js";
import { bytes, duration, groups, some } from "./format.js";
import { showTable } from "./sorted.js";

const TONES = { running: "good", paused: "warn", failed: "bad" };
const hasEnded = ({ state }) => ["done", "failed", "cancelled"].includes(state);
const sum = (parts, field) => parts.reduce((total, part) => total + part[field], 0);

const COLUMNS = [
  { title: "Task", key: ([{ kind }]) => kind, cell: ([{ kind, id }]) => [html("b", {}, kind), " ", html("small", {}, id)] },
  { title: "State", key: ([{ state }]) => state, cell: ([{ state }]) => badge(TONES[state] ?? "plain", state) },
  { title: "Target", key: ([{ target }]) => target, cell: ([{ target }]) => target },
  { title: "Nodes", cell: (parts) => some(parts.map(({ node }) => node), 3) },
  { title: "Progress", kind: "wraps", cell: progress },
  { title: "Started", kind: "number", key: ([{ age_ms }]) => -age_ms, cell: ([{ age_ms }]) => `${duration(age_ms)} ago` },
];

export function showTasks({ tasks, silent }) {
  const rows = [...groups(tasks, ({ id, state }) => `${id} ${state}`).values()];
  rows.sort(([one], [other]) => hasEnded(one) - hasEnded(other));
  show("#tasks .note", silent.length > 0 && `no answer from ${some(silent, 3)}`);
  showTable("tasks", COLUMNS, rows, "No tasks. Repairs, compactions and backups appear here.");
}

function progress(parts) {
  const [done, total] = [sum(parts, "bytes_done"), sum(parts, "bytes_total")];
  const withCause = parts.find(({ cause }) => cause);
  const cause = withCause && html("div", { class: "note" }, `${withCause.node}: ${withCause.cause}`);
  if (hasEnded(parts[0])) return [bytes(done), cause];
  const secondsLeft = Math.max(...parts.map(({ left_s }) => left_s ?? 0));
  return [
    html("progress", { value: done, max: total || 1, "aria-label": "Bytes done" }),
    `${bytes(done)} of ${bytes(total)}, ${bytes(sum(parts, "bytes_s"))}/s`,
    secondsLeft > 0 && `, ${duration(secondsLeft * 1000)} left`,
    cause,
  ];
}

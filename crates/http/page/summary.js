// The cluster in a few figures, from /v1/status and the latest figures of /v1/cluster/series.

import { addressOf } from "./address.js";
import { badge, facts, html, show } from "./dom.js";
import { unheard } from "./feeds.js";
import { NONE, ago, bytes, cores, count, dateAndTime, percent, some } from "./format.js";

/** The nodes begin their parts of one backup within seconds. A part that is older by more than this is of an earlier one. */
const SAME_BACKUP_MS = 60_000;

/** @param {{ nodes: any[], seal: any } | undefined} status @param {import("./series.js").Series | undefined} series */
export function showSummary(status, series) {
  if (!status || !series) return;
  const members = status.nodes.filter((node) => node.is_member);
  const latest = (figure) => series.nodes.map(({ name, latest }) => ({ name, value: latest?.[figure] }));
  const link = (list, text) => html("a", { href: addressOf(list) }, text);
  show("#summary", facts([
    [link("nodes", "Nodes up"), `${members.filter(({ state }) => state === "up").length} of ${members.length}`],
    [link("tables", "Data, with all copies"), total(members.map(({ name, load_bytes }) => ({ name, value: load_bytes })), bytes)],
    ["CPU", total(latest("cpu_cores"), cores)],
    ["Memory", total(latest("memory_bytes"), bytes)],
    [link("clients", "CQL connections"), total(latest("cql_connections"), count)],
    ["Oldest seal", oldestSeal(status.seal)],
    ["Newest backup", newestBackup(series)],
    ...(status.archive ? [["Newest restorable time", restorable(status)]] : []),
  ]));
}

/** A sum, with the nodes that it lacks. @param {{ name: string, value: number | null | undefined }[]} parts @param {Function} format */
function total(parts, format) {
  const lacking = parts.filter(({ value }) => value == null).map(({ name }) => name);
  if (lacking.length === parts.length) return NONE;
  const sum = parts.reduce((all, { value }) => all + (value ?? 0), 0);
  return [format(sum), lacking.length > 0 && html("small", {}, badge("warn", `without ${some(lacking, 2)}`))];
}

/** Tombstones since that time are kept in some range. @param {{ age_ms: number | null, held: object, holders: any[] }} seal */
function oldestSeal({ age_ms, held, holders }) {
  const warning = (words, texts) => texts.length > 0 && html("small", {}, badge("warn", `${words} ${some(texts, 2)}`));
  return [
    age_ms == null ? "Rounds are off" : ago(age_ms),
    warning("behind in", Object.entries(held).map(([keyspace, share]) => `${percent(share)} of ${keyspace}`)),
    warning("held by", [...new Set(holders.map(({ node }) => node))]),
  ];
}

/** Each node knows only the newest backup to which it has sent all of its own data. @param {import("./series.js").Series} series */
function newestBackup({ nodes, now_ms }) {
  const newestMs = Math.max(0, ...nodes.map(({ latest }) => latest?.backup_ms ?? 0));
  const warning = (words, members) =>
    members.length > 0 && html("small", {}, badge("warn", `${words} ${some(members.map(({ name }) => name), 2)}`));
  return [
    newestMs ? [ago(now_ms - newestMs), html("small", {}, dateAndTime(newestMs))] : "None known",
    warning("lacks the part of", nodes.filter(({ latest }) => newestMs && latest && newestMs - (latest.backup_ms ?? 0) > SAME_BACKUP_MS)),
    warning("no word from", nodes.filter(({ gap }) => gap)),
  ];
}

/** A follower reports to one member, so a member without an answer may know a newer time. */
function restorable(status) {
  const { restorable_ms, all_restorable_ms, age_ms, is_old } = status.archive;
  const warning = (words) => html("small", {}, badge("warn", words));
  return [
    restorable_ms ? [ago(age_ms), html("small", {}, dateAndTime(restorable_ms))] : "None known",
    is_old && warning("the archive is behind"),
    (all_restorable_ms ?? 0) < (restorable_ms ?? 0) && warning("not for all keyspaces"),
    html("small", {}, unheard(status)),
  ];
}

// The facts of one node, from /v1/status, /v1/ring and /v1/cluster/series.

import { addressOf } from "./address.js";
import { empty, facts, html, show } from "./dom.js";
import { NONE, ago, bytes, cores, count, dateAndTime, percent } from "./format.js";
import { hintsCell, mailboxCell, stateCell } from "./status.js";

/** @param {string} name @param {{ status?: any, ring?: any, series?: import("./series.js").Series }} known */
export function showNode(name, { status, ring, series }) {
  show("#node h2", `Node ${name}`);
  if (!status) return;
  const node = status.nodes.find((it) => it.name === name);
  show("#node .note", node?.id);
  if (!node) return show("#node .body", empty("The cluster has no node of this name."));
  const address = ring?.nodes.find((it) => it.name === name)?.address;
  const latest = series?.nodes.find((it) => it.name === name)?.latest;
  const small = (text) => text && html("small", {}, text);
  show(
    "#node .body",
    facts([
      ["State", stateCell(node)],
      ["Peer address", [address ?? NONE, small(`${node.dc} / ${node.rack}`)]],
      ["Version", [node.version ?? NONE, small(latest?.since_ms && `started ${dateAndTime(latest.since_ms)}`)]],
      ["CPU", [cores(latest?.cpu_cores), small(latest?.cores && `of ${cores(latest.cores)}`)]],
      ["Memory", [bytes(latest?.memory_bytes), small(latest && `of ${bytes(latest.memory_max_bytes)}`)]],
      ["Data", [bytes(node.load_bytes), small(node.free_bytes != null && `${bytes(node.free_bytes)} of disk free`)]],
      ["Owns", percent(node.owns)],
      ["Hints", hintsCell(node)],
      ["Slowest mailbox, p99", [mailboxCell(node), small(node.mailbox)]],
      ["CQL connections", count(latest?.cql_connections)],
      ["Tasks", node.tasks.join(", ") || (node.stage ? "None" : NONE)],
      ["Newest backup", latest?.backup_ms ? [ago(series.now_ms - latest.backup_ms), small(dateAndTime(latest.backup_ms))] : latest ? "None known" : NONE],
    ]),
    latest?.http_address && series.node !== name && ownPage(name, latest.http_address),
  );
}

/** @param {string} name @param {string} address the host and port of its HTTP */
function ownPage(name, address) {
  const url = `${location.protocol}//${address}/${addressOf("nodes", name)}`;
  return html("p", { class: "note" }, "Mailboxes and events are on ", html("a", { href: url }, `the page that ${name} serves`), ".");
}

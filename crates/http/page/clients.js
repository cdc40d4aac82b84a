// CQL clients and their drivers, from /v1/cluster/clients. Clients choose these names themselves.

import { badge, html, show } from "./dom.js";
import { count, groups, some } from "./format.js";
import { gapSentences } from "./series.js";
import { figure, showTable, words } from "./sorted.js";
import { nodeLink } from "./status.js";

const DRIVER = { title: "Driver", kind: "wraps", key: ({ driver }) => driver, cell: ({ driver }) => (driver ? html("b", {}, driver) : "not named") };
const VERSION = words("Version", ({ driver_version }) => driver_version);
const COUNTS = [figure("Connections", ({ connections }) => connections, count), figure("Requests", ({ requests }) => requests, count)];

const OF_DRIVERS = [DRIVER, VERSION, figure("Hosts", ({ hosts }) => hosts, count), ...COUNTS];
const OF_CLIENTS = [
  words("Address", ({ address }) => address),
  { title: "Node", key: ({ node }) => node, cell: ({ node }) => nodeLink(node) },
  DRIVER,
  VERSION,
  words("Application", ({ application }) => application),
  words("Role", ({ role }) => role),
  words("Protocol", ({ protocol, is_encrypted }) => `v${protocol}${is_encrypted ? ", TLS" : ""}`),
  ...COUNTS,
];

/** @param {{ nodes: any[] }} answer @param {string} only the name of a node, or an empty text for all */
export function showClients({ nodes }, only) {
  const members = nodes.filter(({ name }) => !only || name === only);
  const clients = members.flatMap(({ name, clients = [] }) => clients.map((client) => ({ ...client, node: name })));
  const cut = members.filter((member) => member.connections_omitted > 0).map(({ name, connections_omitted }) => `${connections_omitted} at ${name}`);
  const missing = [...gapSentences(members), ...(cut.length > 0 ? [`Quiet connections are left out: ${some(cut, 3)}.`] : [])];
  const withoutRows = members.every(({ gap }) => gap) ? "The clients are unknown." : "No CQL client is connected.";
  for (const tile of ["#drivers", "#clients"]) show(`${tile} .note`, missing.map((sentence) => [badge("warn", sentence), " "]));
  showTable("clients", OF_CLIENTS, clients.toSorted((one, other) => other.requests - one.requests), withoutRows);
  const drivers = [...groups(clients, ({ driver, driver_version }) => JSON.stringify([driver, driver_version])).values()].map(sumOf);
  showTable("drivers", OF_DRIVERS, drivers.toSorted((one, other) => other.connections - one.connections), withoutRows);
}

/** @param {any[]} clients those with one version of one driver */
function sumOf(clients) {
  const sum = (field) => clients.reduce((total, client) => total + client[field], 0);
  return { ...clients[0], hosts: new Set(clients.map(({ address }) => address)).size, connections: sum("connections"), requests: sum("requests") };
}

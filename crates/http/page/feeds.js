// The open change feeds of all members, from /v1/status.

import { badge, html, show } from "./dom.js";
import { duration, some } from "./format.js";
import { figure, showTable, words } from "./sorted.js";
import { nodeLink } from "./status.js";

const TONES = { following: "good", stalled: "bad" };
const ALL_TOKENS = "-9223372036854775808 to 9223372036854775807";

const COLUMNS = [
  { title: "Table", key: ({ table }) => table, cell: ({ table }) => html("b", {}, table) },
  { title: "Node", key: ({ node }) => node, cell: ({ node }) => nodeLink(node) },
  { title: "State", key: ({ state }) => state, cell: ({ state }) => badge(TONES[state] ?? "plain", state) },
  words("Consumer", ({ role, client }) => role && `${role} from ${client}`),
  words("Tokens", ({ first_token, last_token }) => `${first_token} to ${last_token}`.replace(ALL_TOKENS, "all")),
  figure("Lag", ({ lag_ms }) => lag_ms, (ms) => (ms == null ? "unknown" : duration(ms))),
];

/** The members whose followers are missing. */
export function unheard({ followers_unknown_at: unknown = [] }) {
  return unknown.length > 0 && badge("warn", `no word from ${some(unknown, 2)}`);
}

export function showFeeds(status) {
  const note = unheard(status);
  show("#feeds .note", note);
  showTable("feeds", COLUMNS, status.feeds ?? [], note ? "No open change feed is known." : "No change feed is open.");
}

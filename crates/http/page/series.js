// The points of /v1/cluster/series that the page holds. After the first answer it asks only for the newest ones.

import { get } from "./api.js";
import { groups, moment, some } from "./format.js";

/**
 * @typedef {Record<string, (number | null)[]>} Columns one entry of each figure for each of `at_ms`
 * @typedef {{ name: string, gap: string | null, latest: Record<string, number | null> | null, series: Columns | null }} Member
 * @typedef {{ node: string, now_ms: number, range: string, step_ms: number, points: number, at_ms: number[],
 *   cluster: Columns, nodes: Member[] }} Series
 */

/** The newest points are asked for again, because the last is still filling, and a busy node may be late for the one before. */
const POINTS_REPEATED = 2;
const GAPS = {
  unreachable: "no connection",
  silent: "no answer in time",
};

/** @param {Series | undefined} held @param {string} range @param {AbortSignal} signal @returns {Promise<Series>} */
export async function fetchSeries(held, range, signal) {
  const path = `v1/cluster/series?range=${range}`;
  if (held?.range !== range) return get(path, signal);
  const answer = await get(`${path}&after_ms=${held.at_ms.at(-1 - POINTS_REPEATED)}`, signal);
  const before = new Map(held.nodes.map((member) => [member.name, member]));
  // A member that is new or back may bring older points, and a clock that has jumped leaves none to continue.
  const hasReturned = ({ name, gap }) => !gap && before.get(name)?.gap !== null;
  const first = held.at_ms.indexOf(answer.at_ms[0]);
  if (first < 0 || answer.nodes.some(hasReturned)) return get(path, signal);
  const unknown = (list) => list.map(() => null);
  // An ended point that has more nodes than its repetition stays, or a node would seem to fail before it did.
  const isBetterHeld = (at, index) => at <= held.now_ms && held.cluster.nodes[first + index] > answer.cluster.nodes[index];
  const skipped = answer.at_ms.findLastIndex(isBetterHeld) + 1;
  const joined = (old, fresh) =>
    [...(old ?? unknown(held.at_ms)).slice(0, first + skipped), ...(fresh ?? unknown(answer.at_ms)).slice(skipped)].slice(-answer.points);
  const columns = (old, fresh) =>
    (old || fresh) && Object.fromEntries(Object.keys(answer.cluster).map((name) => [name, joined(old?.[name], fresh?.[name])]));
  return {
    ...answer,
    at_ms: joined(held.at_ms, answer.at_ms),
    cluster: columns(held.cluster, answer.cluster),
    nodes: answer.nodes.map((member) => ({ ...member, series: columns(before.get(member.name)?.series, member.series) })),
  };
}

/** One sentence for each reason why members have not answered. @param {{ name: string, gap: string | null }[]} members */
export function gapSentences(members) {
  const sentence = ([gap, all]) => `No figures from ${some(all.map(({ name }) => name), 8)}: ${GAPS[gap] ?? gap}.`;
  return [...groups(members.filter(({ gap }) => gap), ({ gap }) => gap)].map(sentence);
}

/** The sentence about members that have started later than the plots begin. @param {Series} series @param {Member[]} members */
export function startSentences({ at_ms, cluster, step_ms }, members) {
  const firstMs = at_ms[cluster.nodes.findIndex((count) => count > 0)];
  const late = members.filter(({ latest }) => latest?.since_ms > firstMs + step_ms);
  const starts = late.map(({ name, latest }) => `${name} at ${moment(latest.since_ms)}`);
  return late.length > 0 ? [`A node's figures begin with its start: ${some(starts, 4)}.`] : [];
}

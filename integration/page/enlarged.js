// Makes a cluster of 64 nodes with full plots out of the real answers of three young ones. 64 processes are too many for a test.

const NAMES = Array.from({ length: 64 }, (_, index) => `n${index + 1}`);
const STATES = { n23: "suspect", n58: "down" };

const nodesLike = (node) => NAMES.map((name) => ({ ...node, name, state: STATES[name] ?? "up", owns: 1 / NAMES.length }));

const status = (real) => ({ ...real, verdict: "degraded", sentence: "n58 down; n23 suspect", nodes: nodesLike(real.nodes[0]) });

const ring = (real) => ({
  ...real,
  nodes: nodesLike({ ...real.nodes[0], partitions: real.partitions / NAMES.length }),
  datacentres: real.datacentres.map((dc) => ({ ...dc, owners: dc.owners.map((_, index) => (index * 27) % NAMES.length) })),
});

function actors(real) {
  const isLink = ({ path }) => path.startsWith("transport/link/");
  const link = real.actors.find(isLink);
  const stuck = { state: "stuck", depth: link.cap, wait_us: { p99: 9e6 } };
  const links = NAMES.slice(1).map((name) => ({ ...link, path: `transport/link/${name}`, ...(name === "n58" && stuck) }));
  // One cell of each heat lets axe-core check all their contrasts.
  [50, 500, 5000, 50_000, 500_000].forEach((p99, index) => (real.actors[index].wait_us.p99 = p99));
  return { ...real, actors: [...real.actors.filter((actor) => !isLink(actor)), ...links] };
}

function tasks(real) {
  const running = { state: "running", bytes_done: 6e8, bytes_total: 1e9, bytes_s: 1e7, left_s: 40 };
  return { ...real, tasks: NAMES.map((node, index) => ({ ...real.tasks[0], node, ...(index >= 10 && running) })) };
}

/** The whole range of a busy cluster of these nodes, of which n58 is down. Hints pile up in the last sixth. */
function series(real, url, names = NAMES) {
  const afterMs = Number(new URL(url).searchParams.get("after_ms"));
  const lastMs = real.now_ms - (real.now_ms % real.step_ms);
  const times = Array.from({ length: real.points }, (_, index) => lastMs - (real.points - 1 - index) * real.step_ms);
  const columns = (nodes, phase) => {
    const each = (value) => times.map((_, index) => value(index)).filter((_, index) => times[index] > afterMs);
    const wave = (mean, digits = 0) => each((index) => Number((mean * (1 + 0.3 * Math.sin(index / 9 + phase) + 0.04 * Math.sin(index ** 2))).toFixed(digits)));
    const rates = { reads_s: wave(2e4 * nodes, 4), writes_s: wave(1e4 * nodes, 4), failed_s: wave(0.1 * nodes, 4), refused_s: each(() => 0) };
    const process = { cpu_cores: wave(2 * nodes, 4), memory_bytes: wave(4e9 * nodes), cql_connections: wave(40 * nodes) };
    const hints = each((index) => Math.max(0, index + 1 - (real.points * 5) / 6) * 900);
    const stored = { load_bytes: each((index) => nodes * (1e11 + index * 1e8)), free_bytes: wave(1e12), hints };
    return { nodes: each(() => nodes), ...rates, p50_us: wave(1200), p99_us: wave(12_000), ...process, ...stored };
  };
  const member = (name, index) =>
    name === "n58" ? { name, gap: "unreachable", latest: null, series: null } : { ...real.nodes[0], name, latest: { ...real.nodes[0].latest, since_ms: 0, memory_bytes: (index + 1) * 1e8 }, series: columns(1, index) };
  return { ...real, at_ms: times.filter((at) => at > afterMs), cluster: columns(names.length - names.includes("n58"), 0), nodes: names.map(member) };
}

/** Enlarges the answers that this tab gets. */
async function enlarge(page) {
  for (const [name, larger] of Object.entries({ status, ring, actors, tasks })) {
    const real = await (await page.request.get(`/v1/${name}`)).json();
    await page.route(`**/v1/${name}*`, (route) => route.fulfill({ json: larger(real) }));
  }
  await page.route("**/v1/cluster/series*", async (route) => {
    const url = route.request().url();
    route.fulfill({ json: series(await (await page.request.get(url)).json(), url) });
  });
}

module.exports = { enlarge, series };

// Makes a cluster of 64 nodes, an hour old, out of the real answers of three young ones. 64 processes are too many for a test.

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

/** A full hour of a busy node for the page's first request, and no further samples. */
function samples(real, url) {
  const length = url.endsWith("after_ms=0") ? 3_600_000 / real.every_ms : 0;
  const sample = (_, index) => {
    const wave = (mean) => Math.round(mean * (1 + 0.3 * Math.sin(index / 30) + 0.04 * Math.sin(index ** 2)));
    const rates = { reads_s: wave(2e6) / 100, writes_s: wave(1e6) / 100, failed_s: index === 300 ? 12.5 : 0.1, refused_s: 0.1 };
    const gauges = { load_bytes: 1e11 + index * 1e8, hints: Math.max(0, index - 300) * 900 };
    const at_ms = real.now_ms - (length - 1 - index) * real.every_ms;
    return { ...real.samples[0], at_ms, ...rates, p50_us: wave(1200), p99_us: wave(12_000), ...gauges };
  };
  return { ...real, samples: Array.from({ length }, sample) };
}

/** Enlarges the answers that this tab gets. */
async function enlarge(page) {
  for (const [name, larger] of Object.entries({ status, ring, actors, tasks, samples })) {
    const real = await (await page.request.get(`/v1/${name}`)).json();
    await page.route(`**/v1/${name}*`, (route) => route.fulfill({ json: larger(real, route.request().url()) }));
  }
}

module.exports = { enlarge, samples };

// Requests to the node that served the page, and their repetition.

/** A status waits at most a second for the slowest part, so a node that takes this long does not work. */
const TIMEOUT_MS = 5000;
/** Silence after which a stream counts as broken. A node sends a heartbeat every second. */
const SILENCE_MAX_MS = 10_000;

/** An answer with an error status. The message is that of its problem document. */
class Refusal extends Error {
  constructor(status, problem) {
    super(problem?.code ? `${problem.detail} (kula explain ${problem.code})` : `HTTP status ${status}`);
    this.needsLogin = status === 401 || status === 403;
  }
}

async function request(path, signal) {
  // The address in the location bar may hold a password, which `fetch` refuses.
  const url = new URL(path, location.origin + location.pathname);
  const response = await fetch(url, { signal, cache: "no-store" }).catch(() => {
    throw new Error("the node does not answer");
  });
  if (!response.ok) throw new Refusal(response.status, await response.json().catch(() => null));
  return response;
}

/** The JSON of a route. */
export async function get(path, signal) {
  return (await request(path, AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]))).json();
}

/**
 * Reads Server-Sent Events with one line of JSON each, and throws when the stream ends. It yields an empty array once
 * the stream is open, then the events of each chunk that has any. `EventSource` would hide the reason of a refusal.
 */
export async function* follow(path, signal) {
  const silence = new AbortController();
  const inTime = (promise) => {
    const timer = setTimeout(() => silence.abort(), SILENCE_MAX_MS);
    return promise.finally(() => clearTimeout(timer));
  };
  const response = await inTime(request(path, AbortSignal.any([signal, silence.signal])));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  try {
    yield [];
    for (;;) {
      const { value, done } = await inTime(reader.read()).catch(() => ({ done: true }));
      if (done) throw new Error(silence.signal.aborted ? "the node does not answer" : "the stream of events has ended");
      const lines = (unfinished + value).split("\n");
      unfinished = lines.pop();
      const events = lines.filter((line) => line.startsWith("data:")).map((line) => JSON.parse(line.slice("data:".length)));
      if (events.length > 0) yield events;
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/** Repeats `update(signal)` with `pauseMs()` between two runs, so that requests never pile up at a slow node. */
export class Poller {
  #job;
  #timer;
  #running;

  /** `report(text)` receives the reason of each failure, and an empty text after each success. */
  constructor({ update, pauseMs, report }) {
    this.#job = { update, pauseMs, report };
  }

  /** Runs now, in place of a run that waits or is under way. */
  async start() {
    this.stop();
    this.#running = new AbortController();
    const { signal } = this.#running;
    const { update, pauseMs, report } = this.#job;
    const error = await update(signal).then(() => null, (error) => error);
    if (signal.aborted) return;
    // Each further attempt would be one more refusal in the audit.
    if (error?.needsLogin) return report(`${error.message}. Reload the page to try again.`);
    report(error ? `${error.message}. Trying again.` : "");
    this.#timer = setTimeout(() => this.start(), pauseMs());
  }

  stop() {
    clearTimeout(this.#timer);
    this.#running?.abort();
  }
}

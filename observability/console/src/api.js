// Requests to the admin API, through `weft console`.

/** The request timeout. It is longer than the time that a host waits for other hosts or for a provider. */
const TIMEOUT_MS = 12_000;
/** How long a page waits for optional data. The request continues, so that a later refresh can use its answer. */
const OPTIONAL_MS = 5000;
/** The maximum number of cached answers, which is enough for several pages. */
const CACHED_MAX = 64;
/** A request is repeated only after this multiple of its duration, so that a large lattice is not kept busy. */
const REST = 2;
/** The length of a sample. */
export const STEP_S = 10;

/** @type {Map<string, { at: number, took: number, answer: Promise<any> }>} */
const cache = new Map();

export class ApiError extends Error {
  /** @param {number} status @param {string} code @param {string} detail */
  constructor(status, code, detail) {
    super(detail);
    this.status = status;
    this.code = code;
  }
}

/** @param {Query} query */
export function search(query) {
  const set = Object.entries(query).filter(([, value]) => value || value === 0);
  return `?${new URLSearchParams(set.map(([name, value]) => [name, String(value)]))}`;
}

/** @param {string} address @param {RequestInit} options */
async function send(address, options) {
  const headers = { "weft-console-key": localStorage.getItem("key") ?? "" };
  const response = await fetch(address, { ...options, headers }).catch((error) => {
    if (error.name === "TimeoutError") throw new ApiError(0, "deadline", "The lattice does not answer");
    throw new ApiError(0, "unreachable", "`weft console` does not answer: is it still running?");
  });
  if (!response.ok) {
    const problem = await response.json().catch(() => ({}));
    throw new ApiError(response.status, problem.code, problem.detail ?? response.statusText);
  }
  return response;
}

/** Saves an answer as a file. It is not parsed, because that would round large numbers. @param {string} address @param {string} name */
export async function download(address, name) {
  const href = URL.createObjectURL(await (await send(address, { signal: AbortSignal.timeout(TIMEOUT_MS) })).blob());
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(URL.revokeObjectURL, TIMEOUT_MS, href);
}

/** @param {string} address @param {RequestInit} options */
async function request(address, options) {
  const response = await send(address, options);
  if (!address.startsWith("/v1/logs")) return response.json();
  return (await response.text())
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));
}

/** @param {keyof Routes | "/session" | "/v1/console/drain"} path @param {object} body */
export function post(path, body, method = "POST") {
  return request(path, { method, body: JSON.stringify(body) }).finally(() => cache.clear());
}

/** Reads the API for one refresh of a page, and notes what could not be read. */
export class Reader {
  /** Descriptions of the data that could not be loaded. @type {Set<string>} */
  gaps = new Set();
  /** Hosts that did not answer. @type {Set<string>} */
  silent = new Set();

  /**
   * @param {boolean} isPaused Whether cached answers are used however old they are.
   * @param {number} [until] The end of the selected time, if that is not the present.
   */
  constructor(isPaused, until) {
    this.isPaused = isPaused;
    this.until = until;
  }

  /**
   * @template {keyof Routes} Path
   * @param {Path} path
   * @param {Query} query
   * @param {number} ageMaxS How old the answer may be.
   * @returns {Promise<Answer<Path>>}
   */
  async get(path, query = {}, ageMaxS = 1) {
    const address = path + search(query);
    let entry = cache.get(address);
    if (!entry || (!this.isPaused && Date.now() - entry.at > Math.max(ageMaxS * 1000, entry.took * REST))) {
      const own = {
        at: Date.now(),
        took: Infinity,
        answer: request(address, { signal: AbortSignal.timeout(TIMEOUT_MS) }),
      };
      own.answer.then(
        () => (own.took = Date.now() - own.at),
        () => cache.delete(address),
      );
      cache.delete(address);
      cache.set(address, (entry = own));
      if (cache.size > CACHED_MAX) cache.delete([...cache.keys()][0]);
    }
    const answer = await entry.answer;
    for (const host of answer.unanswered ?? []) this.silent.add(host);
    return answer;
  }

  /**
   * Like `get`, but for optional data. After a failure or a timeout, the result is undefined.
   * @template {keyof Routes} Path
   * @param {Path} path
   * @param {Query} [query]
   * @param {number} [ageMaxS]
   */
  optional(path, query, ageMaxS) {
    /** @type {Promise<never>} */
    const late = new Promise((_, reject) => setTimeout(reject, OPTIONAL_MS, new Error("no answer yet")));
    return Promise.race([this.get(path, query, ageMaxS), late]).catch((error) => {
      // A token that is limited to one namespace may not read hosts, so a 403 is expected.
      if (error.status !== 403) this.gaps.add(`${path.slice("/v1/".length)}: ${error.message}`);
      return undefined;
    });
  }

  /** All rows of a window, of everything or of one app or actor. @param {number | string} [windowS] @param {string} [name] */
  stats(windowS = 60, name) {
    return this.get("/v1/stats", { window_s: windowS, until: this.until, name, limit: 5000 });
  }

  /** The own metrics of an app or an actor, or else the memory of hosts. @param {Query} of */
  async curves(of) {
    return (await this.optional("/v1/stats", { window_s: 3600, curves: true, limit: 0, ...of }, 8))?.curves;
  }

  /** The samples of the last hour. @param {string} [name] @param {Query} [more] Further parameters. */
  async history(name, more) {
    const stats = await this.optional("/v1/stats", { window_s: 3600, history: true, limit: 0, name, ...more }, 4);
    // The last sample is still in progress, so its end is clamped.
    return (
      stats?.history?.map((sample) => ({
        ...sample,
        start: sample.end - STEP_S,
        end: Math.min(sample.end, stats.end),
      })) ?? []
    );
  }
}

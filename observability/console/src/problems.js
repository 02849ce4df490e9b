// The cards of problems, on the overview and on the page of each object that a problem concerns. The host decides what
// is a problem.

import { appOf, capital, clock, count, seconds, short, span, withoutSubjects } from "./format.js";
import { link, prose } from "./ui.js";
import { html } from "./vendor/lit-html.js";

/** @typedef {Api["LatticeProblem"]} Problem */
/** A problem without a known cause, and the problems that it explains. @typedef {Problem & { explained: Problem[] }} Cause */

/** A problem may be noticed this many seconds after its first failure. */
const ONSET_MAX_S = 60;

/** The first few names. @param {string[]} names */
const some = (names) => names.slice(0, 5).join(", ") + (names.length > 5 ? ` and ${names.length - 5} more` : "");

/** @param {Problem} problem */
export const hasEnded = ({ kind }) => kind === "ended" || kind === "drained";

/** All problems, with causes first. @param {import("./api.js").Reader} reader */
export async function findProblems(reader) {
  const { problems, unchecked } = await reader.get("/v1/problems");
  for (const gap of unchecked) reader.gaps.add(gap);
  return problems;
}

/** Whether a problem affects calls now. @param {Problem} problem */
export const isSerious = (problem) => problem.severity !== "notice";

/** The kinds of problems that each kind of cause refers to. @type {Record<string, string[]>} */
const KINDS_OF_CAUSES = { region: ["region"], host: ["host"], provider: ["store", "slow"] };

/** Puts each problem below the end of its chain of causes. @param {Problem[]} problems @returns {Cause[]} */
export function byCause(problems) {
  /** @type {Map<Problem, Cause>} */
  const roots = new Map();
  /** @type {(problem: Problem, steps: number) => Problem} */
  const rootOf = (problem, steps) => {
    const [[of, name] = []] = Object.entries(problem.cause ?? {});
    const cause = of && problems.find(({ kind, object }) => object === name && KINDS_OF_CAUSES[of]?.includes(kind));
    // A chain has at most an actor, a provider, a host and a region.
    return cause && steps < 3 ? rootOf(cause, steps + 1) : problem;
  };
  for (const problem of problems) {
    const root = rootOf(problem, 0);
    if (!roots.has(root)) roots.set(root, { ...root, explained: [] });
    if (root !== problem) roots.get(root)?.explained.push(problem);
  }
  return [...roots.values()];
}

/** Whether an actor runs nowhere, or a provider is not available. @param {Problem[]} problems @param {string} name */
export const isDown = (problems, name) =>
  problems.some(
    ({ kind, condition, object }) =>
      object === name && (condition === "actor-unplaced" || (kind === "store" && condition != null)),
  );

/** The page with more about a problem. @param {Problem} problem @returns {Query | undefined} */
function pageOf({ kind, app, object }) {
  if (kind === "disk" || kind === "advice") return undefined;
  if (kind === "jobs") return { view: "jobs" };
  if (kind === "crashes" || kind === "slow-host") return { view: "host", name: object };
  if (kind === "schedule") return { view: "schedules" };
  if (kind === "messages") return { view: "messages" };
  if (["saturated", "failing", "route"].includes(kind)) return { view: "actor", name: object };
  return app ? { view: "app", name: app } : { view: "hosts" };
}

/** @param {Problem} problem */
function titleOf(problem) {
  const [title, page] = [capital(problem.title), pageOf(problem)];
  return page ? link(page, title) : title;
}

/** @param {Problem} problem @param {boolean} withEffects */
function textOf({ reason, remedy, effects }, withEffects) {
  const affected = withEffects ? effects?.map((subject) => subject.split(" ").map(short).join(" ")) : [];
  return html`<p>
      ${prose(capital(withoutSubjects(reason)))}${affected?.length ? `. Affected: ${some(affected)}.` : ""}
    </p>
    ${remedy ? html`<p><b>What to do:</b> ${prose(capital(remedy))}.</p>` : ""}`;
}

/** The search for a trace that shows a problem, unless the problem affects no request. @param {Problem} problem @returns {Query | undefined} */
function exampleOf({ kind, object, app, affects = [], hosts = [], reason }) {
  const status = /status (4\d\d)/.exec(reason)?.[1];
  switch (kind) {
    case "server":
    case "slow-server": {
      const [, address, port] = /^(.*?)(?::(\d+))?$/.exec(object) ?? [];
      // A server that is slow or rejects requests has no failed spans, so only the failure of an actor shows it.
      const q = `weft.actor=${affects[0]} server.address=${address} server.port=${port ?? ""}`;
      return kind === "server" ? { q, failed: true, otherwise: affects.at(-1) } : { q, over: "250ms" };
    }
    case "slow-host":
      return { q: `weft.actor=${affects[0]} ${hosts[0]}`, over: "50ms" };
    case "store":
      return { q: `weft.provider=${object}`, failed: true };
    case "slow":
      return { q: `weft.provider=${object}`, over: "250ms" };
    case "far":
      return { q: `weft.actor=${object} weft.provider=` };
    case "rejected":
      return { q: `weft.actor=${object} http.response.status_code=${status ?? 429}` };
    case "rollout":
    case "waiting":
      return { q: app, control: true, failed: kind === "rollout" };
    case "release":
      if (reason.includes("calls failed")) return { actor: object, failed: true };
      return status
        ? { q: `weft.actor=${object} http.response.status_code=${status}` }
        : { actor: object, over: "250ms" };
    case "saturated":
    case "failing":
    case "route":
    case "messages":
      return { actor: object, failed: true };
    case "host":
    case "region":
      return affects.length
        ? { q: `${short(affects[0])} error.type=unavailable`, failed: true, otherwise: affects[0] }
        : undefined;
    case "nats":
    case "crashes":
      return { q: "error.type=unavailable", failed: true };
    case "condition":
    case "schedule":
      return app ? { q: `${app}/`, failed: true } : undefined;
    default:
      return undefined;
  }
}

/** The filter for the log lines about a problem. @param {Problem} problem @returns {Query} */
function logsOf({ kind, object, app, affects = [], hosts = [] }) {
  if (kind === "server" || kind === "slow-server") return { actor: affects[0] };
  if (["release", "saturated", "failing", "route", "unanswered", "rejected", "messages", "far"].includes(kind))
    return { actor: object };
  if (kind === "telemetry") return { q: "failed to export" };
  if (app) return { q: short(app) };
  // Only the other hosts can tell about a host that is gone.
  return ["host", "region", "drained"].includes(kind) ? { q: hosts[0] } : { host: hosts.length === 1 && hosts[0] };
}

/** Links to an example trace and to the log. They leave a selected time behind, because a problem is current. @param {Problem} problem */
function evidenceOf(problem) {
  if (problem.kind === "advice") return "";

  const [example, now] = [exampleOf(problem), { from: null, to: null }];
  // A failure from before the problem would be a false example.
  const from = problem.since && problem.since - ONSET_MAX_S;
  return html`<p>
    ${example ? [link({ view: "trace", ...example, ...now, from }, "Example trace"), " · "] : ""}
    ${link({ view: "logs", ...logsOf(problem), ...now }, "Logs")}
  </p>`;
}

/** @param {Problem[]} explained */
function folded(explained) {
  const names = [...new Set(explained.filter(({ app }) => app).map(({ object }) => short(object)))];
  return html`<details>
    <summary>${count(explained.length, "effect")}${names.length ? ` on ${some(names)}` : ""}</summary>
    <ul>
      ${explained.map(
        (effect) =>
          html`<li>
            <h3>${titleOf(effect)}</h3>
            ${textOf(effect, true)}
          </li>`,
      )}
    </ul>
  </details>`;
}

/** @param {Cause} problem */
export function card(problem) {
  const { kind, since, attempts, hosts, explained } = problem;
  const facts = [
    since && `since ${clock(since)} (${span(seconds() - since)})`,
    hosts?.length && `on ${some(hosts)}`,
    attempts && `tried ${count(attempts, "time")}`,
  ];
  return html`<article class="card ${hasEnded(problem) ? "ended" : problem.severity === "critical" ? "" : "minor"}">
    <div>
      <h2>${titleOf(problem)}</h2>
      <span class="muted">${facts.filter(Boolean).join(" · ")}</span>
    </div>
    ${textOf(problem, kind !== "host")}${evidenceOf(problem)}${explained.length ? folded(explained) : ""}
  </article>`;
}

/** The cards of the causes that have a problem which `isWanted`. @param {import("./api.js").Reader} reader @param {(problem: Problem) => unknown} isWanted */
async function cardsFor(reader, isWanted) {
  return byCause(await findProblems(reader))
    .filter((cause) => [cause, ...cause.explained].some(isWanted))
    .map(card);
}

/** The problems of an app, an actor or a provider. @param {import("./api.js").Reader} reader @param {string} name */
export function problemsOf(reader, name) {
  const concerns = (/** @type {string} */ affected) => affected === name || appOf(affected) === name;
  return cardsFor(reader, ({ kind, app, affects = [] }) => kind === "nats" || app === name || affects.some(concerns));
}

/** @param {import("./api.js").Reader} reader @param {string} host */
export const problemsOn = (reader, host) => cardsFor(reader, ({ hosts }) => hosts?.includes(host));

// Finds problems, and sorts causes before their effects. docs/operate/console.md lists the rules.

import { appOf, capital, clock, count, duration, percent, seconds, sender, short, span, isBuiltIn } from "./format.js";

const ORDER = [
  "nats",
  "host",
  "disk",
  "lattice",
  "store",
  "slow",
  "release",
  "condition",
  "saturated",
  "failing",
  "route",
  "rollout",
  "waiting",
  "policy",
  "messages",
  "advice",
  "ended",
];
/** Problems of this kind and of later kinds do not necessarily affect any call. */
const FIRST_MINOR = ORDER.indexOf("rollout");
/** Something counts as failing if both its share and its number of errors reach these thresholds. */
const FAILING = { share: 0.01, errors: 3 };
/** A store counts as slow if it served at least this many operations with at least this 95th percentile. */
const SLOW = { calls: 5, p95Ms: 250 };
/** Failures that begin within this many seconds after a deploy are attributed to the deploy. */
const AFTER_DEPLOY_S = 900;
/**
 * Failures may appear to begin this many seconds before the deploy, because clocks differ and a late sample is spread
 * over two intervals.
 */
const BEFORE_DEPLOY_S = 15;
/** Past problems, such as a rollout that was rolled back, are shown for this many seconds. */
const RECENT_S = 3600;
/** Errors count as ended after this time at the earliest. */
const ENDED_MIN_MS = 4000;
/** The maximum number of failing actors whose history and last failure are looked up. */
const EXAMINED_MAX = 5;
/** After this many seconds without errors, the next error starts a new period of failures. */
const QUIET_S = 60;

/** The start of the title for the findings whose name is not a plain noun. */
const FINDINGS = new Map([
  ["nats", "Check the NATS servers of"],
  ["login", "NATS requires no login from"],
]);

/** @param {Issue} issue */
export const isMinor = (issue) => ORDER.indexOf(issue.kind) >= FIRST_MINOR;

/** @param {import("./api.js").Reader} reader @returns {Promise<Issue[]>} */
export async function findIssues(reader) {
  // The short window reveals a new problem before it is significant in the long window.
  const [minute, moment, { conditions }, { apps }, { providers }, hosts, diagnostics, rollouts, schedules, dead] =
    await Promise.all([
      reader.stats(),
      reader.stats(2),
      reader.get("/v1/conditions", { hosts: true }),
      reader.get("/v1/apps"),
      reader.get("/v1/providers"),
      reader.optional("/v1/hosts"),
      reader.optional("/v1/diagnostics", {}, 4),
      reader.optional("/v1/rollouts", { hosts: true }),
      reader.optional("/v1/schedules", {}, 10),
      reader.optional("/v1/messages/dead", { limit: 20 }, 30),
    ]);
  for (const error of dead?.errors ?? []) reader.gaps.add(error);
  // Without a leader, no host is recorded as gone, so unreachable hosts are also taken from the conditions.
  const homes = conditions.flatMap(({ reason }) => /^the host that has its data, ([^,]+),/.exec(reason)?.[1] ?? []);
  const deployed = new Set(apps.map(({ name }) => name));
  // Static files fail only if they cannot be loaded, which is a condition.
  /** @type {Find} */
  const find = (list, holds) => {
    const rows = [minute, moment].flatMap((stats) =>
      stats[list].filter((row) => deployed.has(appOf(row.name)) && !isBuiltIn(row.name) && holds(row, stats)),
    );
    return [...Map.groupBy(rows, (row) => row.name).values()].map(([first]) => first);
  };
  const all = [
    ...ofHosts(hosts, new Set([...reader.silent, ...homes])),
    ...ofFindings(diagnostics?.findings ?? []),
    ...ofConditions(conditions),
    ...ofProviders(find, providers, conditions),
    ...ofSaturation(find),
    ...(await ofFailures(reader, find, apps, rollouts?.rollouts ?? [])),
    // A later deploy makes a rollout that was rolled back irrelevant.
    ...(rollouts?.rollouts ?? [])
      .filter(({ app, revision }) => !apps.some((one) => one.name === app && one.revision > revision))
      .flatMap(ofRollout),
    ...ofTriggers(schedules?.schedules ?? [], dead?.messages ?? []),
  ];
  return all.toSorted((a, b) => ORDER.indexOf(a.kind) - ORDER.indexOf(b.kind));
}

/** @typedef {(list: "actors" | "routes" | "providers", holds: (row: Api["StatsRow"], stats: Api["Stats"]) => boolean) => Api["StatsRow"][]} Find */

/** @param {number} errors @param {number} calls */
const fails = (errors, calls) => errors >= FAILING.errors && errors >= calls * FAILING.share;

/**
 * Whether the errors of a row have stopped: there was none for ten times the mean interval between them.
 * @param {Api["StatsRow"]} row
 */
function hasEnded({ last_error_age_ms: ageMs, errors, calls, rate }) {
  const failingMs = (1000 * calls) / rate - (ageMs ?? 0);
  return ageMs != null && ageMs > Math.max(ENDED_MIN_MS, (10 * failingMs) / errors);
}

/** @param {Api["StatsRow"]} row @param {string} subject @returns {Issue} */
const ended = (row, subject) => ({
  kind: "ended",
  title: `${subject} has had no error since ${clock(seconds() - (row.last_error_age_ms ?? 0) / 1000)}`,
  reason: `${count(row.errors, "call")} failed shortly before that.`,
});

/** @param {Api["Hosts"] | undefined} hosts @param {Set<string>} silent @returns {Generator<Issue>} */
function* ofHosts(hosts, silent) {
  const [kind, page] = ["host", { view: "hosts" }];
  const recent = (hosts?.gone ?? []).filter((host) => seconds() - host.since < RECENT_S);
  const gone = recent.filter((host) => !host.drained);
  for (const { host, since } of recent.filter((host) => host.drained)) {
    const reason = `After you have started it again, run \`weft uncordon ${host}\`.`;
    yield { kind: "ended", page, hosts: [host], since, title: `Host ${host} was drained and has stopped`, reason };
  }
  if (gone.length) {
    const [names, actors] = [gone.map((host) => host.host), new Set(gone.flatMap((host) => host.actors.map(short)))];
    yield {
      kind,
      page,
      hosts: names,
      about: gone.flatMap((host) => host.actors),
      title: names.length > 1 ? `${names.length} hosts are gone` : `Host ${names[0]} is gone`,
      reason: `Heartbeats have stopped.${actors.size ? ` Actors placed there: ${some([...actors])}.` : ""}`,
      remedy:
        "Restart the host. If it is permanently lost, first check with `weft get controllers` and `weft get providers` " +
        "whether it was a controller or had data.",
      since: Math.min(...gone.map((host) => host.since)),
    };
  }
  const names = [...silent].filter((name) => !recent.some((host) => host.host === name));
  if (names.length) {
    const title = names.length > 1 ? `${names.length} hosts do not answer` : `Host ${names[0]} does not answer`;
    yield {
      kind,
      page,
      title,
      hosts: names,
      reason: "The host is down, disconnected or overloaded, or it runs an older version.",
      remedy: "Check its process and its connection to NATS.",
    };
  }
}

/** The first few names. @param {string[]} names */
export const some = (names) => names.slice(0, 5).join(", ") + (names.length > 5 ? ` and ${names.length - 5} more` : "");

/** @param {Api["Finding"][]} findings @returns {Issue[]} */
function ofFindings(findings) {
  return findings
    .filter(({ check }) => check !== "host")
    .map(({ check, hosts, problem, remedy }) => ({
      kind: check === "disk" ? "disk" : "advice",
      title:
        check === "disk"
          ? `Disk of ${some(hosts)} is ${problem.startsWith("0 ") ? "" : "nearly "}full`
          : `${FINDINGS.get(check) ?? `Check the ${check} of`} ${some(hosts)}`,
      reason: problem,
      hosts,
      remedy,
    }));
}

/** @param {Api["Condition"][]} conditions @returns {Generator<Issue>} */
function* ofConditions(conditions) {
  // A link fails when its provider fails, so its condition is grouped under the provider.
  const subjectOf = (/** @type {Api["Condition"]} */ one) =>
    /^the (provider \S+) does not answer/.exec(one.reason)?.[1] ?? one.subject;
  for (const [subject, all] of Map.groupBy(conditions, subjectOf)) {
    const [own, links] = [all.filter((one) => one.subject === subject), all.filter((one) => one.subject !== subject)];
    const { reason, since, app, attempts } = own[0] ?? all[0];
    const isStore = subject.startsWith("provider ");
    const isNats = subject === "lattice" && reason.includes("connection to NATS");
    const isPolicy = subject.startsWith("policy of ");
    const name = subject.replaceAll("default/", "");
    const affected = [...new Set(links.map((link) => link.subject.replaceAll("default/", "")))];
    yield {
      kind: isStore ? "store" : isNats ? "nats" : subject === "lattice" ? subject : isPolicy ? "policy" : "condition",
      title: isNats
        ? "NATS is not available"
        : isPolicy
          ? `${short(app ?? "")} breaks the policy of its namespace`
          : capital(name) + (isStore ? " is not available" : ""),
      about: all.flatMap((one) => one.subject.match(/[^\s/]+\/[^\s/]+\/[^\s/]+/g) ?? []),
      reason:
        [...new Set([reason, ...own.map((one) => one.reason)])].slice(0, 3).join("; ") +
        (links.length ? `. Affected: ${some(affected)}.` : ""),
      // Other reasons already end with a remedy.
      remedy: isNats
        ? "Check the NATS servers, and the network to them. The state of other hosts is unknown."
        : reason.includes("does not answer")
          ? "Check the server or the disk that has its data, and the network to it."
          : undefined,
      since,
      attempts,
      hosts: [...new Set(all.flatMap((one) => one.hosts ?? []))],
      page: app ? { view: "app", name: app } : { view: "hosts" },
    };
  }
}

/** @param {Find} find @param {Api["Provider"][]} providers @param {Api["Condition"][]} conditions @returns {Generator<Issue>} */
function* ofProviders(find, providers, conditions) {
  const failing = find("providers", (row) => fails(row.errors, row.calls));
  const slow = find("providers", (row) => row.calls >= SLOW.calls && (row.p95_ms ?? 0) >= SLOW.p95Ms);
  for (const { name, backend, linked_by, move: moving } of providers) {
    const [title, page] = [`Provider ${short(name)} (${backend})`, { view: "app", name: appOf(name) }];
    const [failed, late] = [failing, slow].map((rows) => rows.find((row) => row.name === name));
    const users = linked_by.length ? ` Used by ${some(linked_by.map(short))}.` : "";
    if (conditions.some((one) => one.subject === `provider ${name}`)) continue;
    const about = [name, ...linked_by];
    if (failed && !hasEnded(failed)) {
      yield {
        kind: "store",
        about,
        page,
        title: `${title} is failing`,
        reason: `${percent(failed)} of its operations failed.${users}`,
        remedy: "Run `weft logs` to see the error from its backend.",
      };
    } else if (late) {
      const reason = `One in twenty operations takes ${duration(late.p95_ms)} or more.${users}`;
      yield {
        kind: "slow",
        about,
        page,
        title: `${title} is slow`,
        reason,
        remedy: "Check the load and locks of its server or disk, and the network to it.",
      };
    } else if (failed) {
      yield { ...ended(failed, title), page, about };
    }
    const obstacle = moving?.reason ?? moving?.waiting;
    if (moving && obstacle) {
      const remedy = `The move continues automatically. To stop it, run \`weft provider cancel ${short(name)}\`.`;
      yield {
        kind: "waiting",
        page,
        title: `Move of ${short(name)} is waiting`,
        reason: obstacle,
        since: seconds(moving.at),
        remedy,
      };
    }
  }
}

/** @param {Find} find @returns {Issue[]} */
function ofSaturation(find) {
  return find(
    "actors",
    (row) => (row.shed > 0 && !hasEnded(row)) || (row.load?.queued ?? 0) > (row.load?.in_flight ?? 0),
  ).map(({ name, shed, load }) => ({
    kind: "saturated",
    title: `${short(name)} is saturated`,
    reason: `Refused: ${count(shed, "call")}. In flight: ${load?.in_flight}. Waiting for a slot: ${load?.queued}.`,
    remedy: "Check whether the actor waits for a slow dependency. If not, raise its `concurrency` or add hosts.",
    page: { view: "actor", name },
  }));
}

/** @param {import("./api.js").Reader} reader @param {Find} find @param {Api["App"][]} apps @param {Api["Rollout"][]} rollouts */
function ofFailures(reader, find, apps, rollouts) {
  const sum = (/** @type {Api["StatsRow"][]} */ rows) => rows.reduce((sum, row) => sum + row.errors, 0);
  // A caller fails when its callee fails, and a route fails when its actor fails. List only the end of that chain.
  const actors = find("actors", (row, stats) => {
    if (!fails(row.errors - row.shed, row.calls)) return false;
    const callees = stats.calls.filter(
      (call) => call.name === row.name && !reachedFrom(call.target, stats).has(row.name),
    );
    const blamed = callees.filter((call) =>
      stats.actors.some((callee) => callee.name === call.target && fails(callee.errors, callee.calls)),
    );
    return 2 * sum(blamed) < row.errors;
  });
  const routes = find(
    "routes",
    (row, stats) =>
      fails(row.errors, row.calls) &&
      !stats.actors.some((actor) => actor.name === row.name && fails(actor.errors, actor.calls)),
  );
  return Promise.all(
    [...actors, ...routes].map(async (row, at) => {
      const { name, target } = row;
      if (hasEnded(row)) return { ...ended(row, short(name)), page: { view: "actor", name } };
      const [history, listed] =
        at < EXAMINED_MAX
          ? await Promise.all([
              reader.history(name),
              reader.optional("/v1/traces", { actor: name, failed: true, limit: 1 }, 10),
            ])
          : [[]];
      const [last, began] = [listed?.traces[0], onset(history, target ? "failed_requests" : "errors")];
      /** @type {Issue} */
      const issue = {
        kind: target ? "route" : "failing",
        title: target
          ? `${short(name)} answers ${percent(row)} of its requests with an error`
          : `${short(name)} fails ${percent(row)} of its calls`,
        reason: `${row.errors} of ${count(row.calls, "recent call")}${target ? ` of the route \`${target}\`` : ""} failed.${last ? ` Latest error: ${last.cause ?? last.outcome}.` : ""}`,
        remedy: "Look for the cause in the actor's failed traces and its log.",
        since: began?.start,
        page: { view: "actor", name },
        about: [name],
      };
      const canary = rollouts.find((rollout) => rollout.app === appOf(name) && rollout.phase === "progressing");
      const release = canary ?? apps.find((app) => app.name === appOf(name) && app.revision > 1);
      const after = began && release ? began.end - seconds(release.at) : Infinity;
      // A store or a host that fails explains the errors better than a deploy does.
      const isExplained = last?.outcome === "unavailable" || last?.cause?.startsWith("provider ");
      if (!release || isExplained || after < -BEFORE_DEPLOY_S || after > AFTER_DEPLOY_S) return issue;
      return {
        ...issue,
        kind: "release",
        title: `${issue.title} since revision ${release.revision}`,
        reason: `${issue.reason} Failures began within ${span(Math.ceil(Math.max(after, BEFORE_DEPLOY_S)))} of the deploy by ${sender(release.by)}.`,
        remedy: `If nothing else explains it: \`weft ${canary ? "rollout abort" : "rollback"} ${short(appOf(name))}\`.`,
        since: Math.max(issue.since ?? 0, seconds(release.at)),
        page: { view: "app", name: appOf(name) },
      };
    }),
  );
}

/**
 * Returns `actor` and all actors that its failed calls reach. This detects cycles, in which no actor is the end of the
 * chain.
 * @param {string | null | undefined} actor
 * @param {Api["Stats"]} stats
 */
function reachedFrom(actor, stats) {
  const reached = new Set([actor]);
  for (const name of reached)
    for (const call of stats.calls) if (call.errors && call.name === name) reached.add(call.target);
  return reached;
}

/** The sample with which the last run of errors began. @param {Sample[]} history @param {"errors" | "failed_requests"} errors */
function onset(history, errors) {
  const failed = history.filter((sample) => sample[errors]);
  return failed.findLast(({ start }, at) => at === 0 || start - failed[at - 1].end > QUIET_S);
}

/** @param {Api["Rollout"]} rollout @returns {Issue[]} */
function ofRollout({ app, revision, phase, reason, at, hosts, paused }) {
  const common = { page: { view: "app", name: app }, since: seconds(at) };
  const title = `Revision ${revision} of ${short(app)}`;
  if (phase === "failed" && seconds() - seconds(at) < RECENT_S) {
    return [
      {
        ...common,
        kind: "rollout",
        title: `${title} was rolled back`,
        reason: reason ?? "",
        remedy: "Calls went back to the previous revision. Fix the cause, and deploy again.",
      },
    ];
  }
  const waiting = hosts.filter((host) => host.waiting);
  if (!["probing", "progressing"].includes(phase) || !(paused || waiting.length)) return [];
  return [
    {
      ...common,
      kind: "waiting",
      title: `${title} is waiting`,
      reason: waiting[0]?.waiting ?? "Its rollout is paused.",
      hosts: waiting.map((host) => host.host),
      remedy: "Wait, or resume or abort its rollout.",
    },
  ];
}

/** @param {Api["Schedule"][]} schedules @param {Api["DeadMessage"][]} dead @returns {Generator<Issue>} */
function* ofTriggers(schedules, dead) {
  for (const { name, last } of schedules) {
    if (last?.outcome !== "failed") continue;
    yield {
      kind: "messages",
      title: `Schedule ${short(name)} failed`,
      reason: last.detail,
      since: last.at,
      remedy: "Fix the cause, and run it again.",
      page: { view: "schedules" },
    };
  }
  for (const [actor, [{ reason, attempts, at }]] of Map.groupBy(dead, (message) => message.actor)) {
    yield {
      kind: "messages",
      title: `${short(actor)} has dead messages`,
      reason,
      attempts,
      since: seconds(at),
      remedy: "Fix the cause, and retry them.",
      page: { view: "messages" },
    };
  }
}

// All apps, and one app with its map and its releases.

import { appOf, clock, count, percent, seconds, sender, short, size, span } from "../format.js";
import { map } from "../map.js";
import { findProblems, isDown, problemsOf } from "../problems.js";
import { charts, metricCharts } from "../charts.js";
import { certificatesOf } from "./certificates.js";
import { detailsOf, endpointsOf, statementsOf } from "./endpoints.js";
import { recordingsOf } from "./recordings.js";
import { requestSummary, serversOf } from "./requests.js";
import { raisedVerbosity, raiseVerbosity } from "./verbosity.js";
import {
  action,
  badge,
  FIGURES,
  figuresOf,
  heading,
  input,
  link,
  LOAD,
  matches,
  named,
  ordered,
  prose,
  REQUEST_FIGURES,
  section,
  table,
  windows,
  windowS,
} from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** @param {Api["Move"]} moving */
function move({ step, to, to_host, reason, keys, total, per_second, remaining_seconds }) {
  if (step === "failed") return [" ", badge(`move to ${to_host ?? to} failed`, "bad"), " ", prose(reason ?? "")];

  return [
    `, moving to ${to_host ?? to}: ${step}`,
    total ? `, ${(keys ?? 0).toLocaleString("en")} of ${count(total, "row")}` : "",
    per_second ? `, ${per_second.toLocaleString("en")}/s` : "",
    remaining_seconds ? `, about ${span(remaining_seconds)} left` : "",
  ];
}

/** @param {Api["App"][]} apps @param {Api["Stats"]} stats @param {number} [rowsMax] */
export function appTable(apps, stats, rowsMax) {
  const known = new Map(apps.map((app) => [app.name, app]));
  const routes = Map.groupBy(stats.routes, (route) => appOf(route.name));
  const failed = (/** @type {Api["StatsRow"]} */ { name }) =>
    routes.get(name)?.reduce((sum, route) => sum + route.errors, 0) ?? 0;
  const rows = ordered(apps.map((app) => figuresOf(stats.apps, app.name))).sort(
    (a, b) => Math.sign(failed(b)) - Math.sign(failed(a)),
  );
  return table(
    "apps",
    rows,
    [
      ["App", (row) => named("app", row.name), "name"],
      ["Revision", (row) => known.get(row.name)?.revision, "number wide"],
      ["Actors", (row) => known.get(row.name)?.actors.length, "number wide"],
      ...FIGURES,
      ["Failed requests", (row) => failed(row) && html`<b class="bad">${failed(row)}</b>`, "number"],
    ],
    rowsMax,
  );
}

/** @param {Api["Stats"]} stats */
function actorTable(stats) {
  const rows = ordered(stats.actors.filter((row) => matches(row.name)));
  return table("actors", rows, [["Actor", (row) => named("actor", row.name), "name"], ...FIGURES, ...LOAD]);
}

/** @param {Api["Route"][]} routes @param {Api["Stats"]} stats */
function routeTable(routes, stats) {
  const rows = routes.map((route) => {
    const target = `${route.host ?? ""}${route.path}`;
    return {
      ...route,
      ...figuresOf(
        stats.routes.filter((row) => row.target === target),
        route.actor,
      ),
      target,
    };
  });
  return table(
    "routes",
    rows.filter((row) => matches(row.target, row.actor)),
    [
      ["Route", (row) => `${row.methods.join(", ")} ${row.target}`, "name"],
      ["Target", (row) => row.redirect ?? (row.files ? "static files" : short(row.actor)), "text wide"],
      ["Options", (row) => row.options?.join(", "), "text wide"],
      ...REQUEST_FIGURES,
    ],
  );
}

/** The connections that hosts hold, if any app has a route with `push`. @param {Api["Stats"]} stats */
function pushTable({ push = [] }) {
  if (!push.length) return "";
  return section(
    "Push",
    table(
      "apps with push",
      push.filter((row) => matches(row.name)),
      [
        ["App", (row) => named("app", row.name), "name"],
        ["Connections", (row) => row.connections ?? 0, "number"],
        ["Delivered", (row) => row.calls - row.errors, "number"],
        ["Dropped", (row) => (row.errors ? badge(String(row.errors), "bad") : 0), "number"],
      ],
    ),
  );
}

/** @type {View} */
export async function apps(reader) {
  const [listed, stats] = await Promise.all([reader.get("/v1/apps"), reader.stats(windowS())]);
  return [
    heading("Apps", input("Filter by name"), windows()),
    appTable(
      listed.apps.filter((app) => matches(app.name, ...app.actors)),
      stats,
      25,
    ),
    await certificatesOf(reader),
    pushTable(stats),
    section("Actors", actorTable(stats)),
  ];
}

/** @type {View} */
export async function app(reader, params) {
  const [app] = (await reader.get("/v1/apps", { name: params.name })).apps;
  const { name } = app;
  const [
    stats,
    history,
    { links },
    { subscriptions },
    { providers },
    { revisions },
    { rollouts },
    allProblems,
    changes,
    { actors },
    problems,
    policies,
    recordings,
    details,
    curves,
  ] = await Promise.all([
    reader.stats(windowS(), name),
    reader.history(name),
    reader.get("/v1/links", {}, 4),
    reader.get("/v1/subscriptions", {}, 4),
    reader.get("/v1/providers"),
    reader.get("/v1/revisions", { name }),
    reader.get("/v1/rollouts", { name, hosts: true }),
    findProblems(reader),
    reader.optional("/v1/events", { name, tail: 200 }, 4),
    reader.get("/v1/actors", {}, 4),
    problemsOf(reader, name),
    reader.optional("/v1/policies", { name: name.split("/")[0] }, 10),
    recordingsOf(reader, "Latest recorded failures", { name, failed: true, limit: 5 }),
    detailsOf(reader, name),
    reader.curves({ name }),
  ]);
  const own = providers
    .filter((one) => appOf(one.name) === name && matches(one.name))
    .map((one) => ({ ...one, ...figuresOf(stats.providers, one.name) }));
  const back = (/** @type {number} */ to) =>
    action("Roll back", `Roll ${short(name)} back to revision ${to}`, "/v1/rollback", { app: name, to, by: "console" });
  return [
    heading(short(name), input("Filter by name"), app.verbosity ? "" : raiseVerbosity(app), windows()),
    html`<p class="muted">${app.description}</p>`,
    raisedVerbosity(app),
    requestSummary(stats, name),
    problems,
    charts(history, changes?.events ?? []),
    map(app, links, subscriptions, stats, { actors, problems: allProblems, endpoints: details?.endpoints }),
    endpointsOf(details),
    statementsOf(details),
    serversOf(stats),
    metricCharts(curves, changes?.events ?? []),
    section("Releases", [
      rollouts.map(rollout),
      rollouts.map(({ revision, rehearsal }) =>
        rehearsal?.map((line) => html`<p class="muted">Revision ${revision}: ${prose(line)}</p>`),
      ),
      table(
        "revisions",
        revisions.toSorted((a, b) => b.revision - a.revision),
        [
          ["Revision", (row) => [row.revision, row.version && ` (${row.version})`]],
          ["Deployed", (row) => clock(seconds(row.at))],
          ["By", (row) => sender(row.by), "text wide"],
          ["State", (row) => (row.current ? badge("current", "good") : back(row.revision)), "number"],
        ],
        5,
      ),
    ]),
    recordings,
    app.routes.length ? section("Routes", routeTable(app.routes, stats)) : "",
    await certificatesOf(reader, name),
    pushTable(stats),
    section("Actors", actorTable(stats)),
    section(
      "Providers",
      table("providers", own, [
        ["Provider", (row) => named("provider", row.name), "name"],
        ["Backend", (row) => [row.backend, row.host && ` on ${row.host}`, row.move && move(row.move)], "wide"],
        ["State", (row) => health(row, allProblems)],
        ["Backup", backup, "wide"],
        ...FIGURES,
      ]),
    ),
    policies?.policies.map(policy),
  ];
}

/** What the deployers of a namespace may use. @param {Api["Policy"]} policy */
function policy({ namespace, rules, limits, by }) {
  const rows = [
    ...Object.entries(rules).map(([kind, all]) => [kind, all.join(", ")]),
    ...Object.entries(limits).map(([kind, most]) => [
      kind,
      `at most ${["memory", "disk"].includes(kind) ? size(most) : most}`,
    ]),
  ];
  return section(
    `${by ? "Policy" : "Default policy"} for deployers in the namespace ${namespace}`,
    table("rules", rows, [
      ["Kind", ([kind]) => kind, "name"],
      ["Allowed", ([, allowed]) => allowed, "text"],
    ]),
  );
}

/** The age of the last scheduled backup, or a link to the reason why there is no newer one. @param {Pick<Api["Provider"], "backup">} owner */
export function backup({ backup }) {
  if (!backup) return "";
  if (backup.error || backup.overdue)
    return link({ view: "overview" }, badge(backup.error ? "failing" : "overdue", "bad"));
  return backup.last ? `${span(seconds() - backup.last)} ago` : "none yet";
}

/**
 * The provider's health. Problems are checked first, because `state` reflects only the host that answered.
 * @param {Api["Provider"]} provider
 * @param {Api["LatticeProblem"][]} problems
 */
export function health({ name, state }, problems) {
  if (isDown(problems, name)) return link({ view: "overview" }, badge("down", "bad"));
  return badge(state ?? "closed", state === "up" ? "good" : "");
}

/** @param {Api["Rollout"]} rollout */
function rollout({ app, revision, phase, paused, percent: share, reason, hosts }) {
  if (phase === "promoted") return "";
  if (phase === "failed" || phase === "aborted")
    return html`<p class="card">${badge(phase, "warn")} Revision ${revision}: ${prose(reason ?? "")}</p>`;
  const total = hosts.reduce((sum, host) => ({ calls: sum.calls + host.calls, errors: sum.errors + host.errors }), {
    calls: 0,
    errors: 0,
  });
  const buttons = [paused ? "Resume" : "Pause", "Promote", "Abort"].map((verb) =>
    action(`${verb} rollout`, `${verb} revision ${revision} of ${short(app)}`, "/v1/rollouts", {
      app,
      revision,
      action: verb.toLowerCase(),
      by: "console",
    }),
  );
  const waiting = hosts
    .filter((host) => host.waiting)
    .slice(0, 5)
    .map((host) => html`<p>${host.host} waits: ${host.waiting}</p>`);
  return html`<div class="card">
    <p>
      ${badge(paused ? "paused" : phase, "warn")} Revision ${revision} has ${share}% of the calls. Of
      ${count(total.calls, "call")}, ${percent(total)} failed.
    </p>
    <progress max="100" value=${share} aria-label="Share of the calls"></progress>
    ${waiting}
    <div class="row">${buttons}</div>
  </div>`;
}

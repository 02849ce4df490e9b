// Where the time of each endpoint goes, and the SQL statements that take the most time.

import { duration, short } from "../format.js";
import { badge, FIGURES, link, matches, named, section, selection, table, windowS } from "../ui.js";
import { html, svg } from "../vendor/lit-html.js";

/** Smaller parts of an endpoint's time are drawn, but not named. */
const NAMED_MIN = 0.02;
/** A longer statement is folded, and shows its start and its end. */
const STATEMENT_LEN_MAX = 140;
/** @type {Record<string, string>} */
const UNNAMED = { own: "own code", queue: "queue", actor: "other actors", other: "other operations" };

/** The endpoints and statements of everything, or of one app or actor. @param {import("../api.js").Reader} reader @param {string} [name] */
export const detailsOf = (reader, name) =>
  reader.optional("/v1/stats", { window_s: windowS(), until: reader.until, name, details: true, limit: 200 }, 4);

/** @param {Api["TimePart"]} part */
const toneOf = ({ kind, is_far }) => (is_far ? "far" : kind);

/** @param {Api["StatsRow"]} row */
function partsOf({ parts = [], calls, total_ms: totalMs = 0 }) {
  const share = (/** @type {Api["TimePart"]} */ part) => Math.min(1, part.total_ms / (totalMs || 1));
  const bars = parts.map((part, at) => {
    const before = parts.slice(0, at).reduce((sum, earlier) => sum + share(earlier), 0);
    return svg`<rect class="part ${toneOf(part)}" x="${100 * before}%" width="${100 * share(part)}%" height="8" />`;
  });
  const labels = parts
    .filter((part) => share(part) >= NAMED_MIN)
    .map((part) => {
      const times = part.calls >= 2 * calls ? `, ${Math.round(part.calls / calls)} calls each` : "";
      return html`<span
        ><span class="key part ${toneOf(part)}"></span><b>${Math.round(100 * share(part))}%</b> ${short(
          part.name ?? UNNAMED[part.kind] ?? part.kind,
        )}${part.is_far ? " in another region" : ""}${times}</span
      >`;
    });
  return html`<svg class="bar" aria-hidden="true">${bars}</svg>
    <div class="row parts">${labels}</div>`;
}

/** A row's own example is recent, so a selected time leads to the traces of that time. @param {Api["StatsRow"]} row */
function exampleOf({ name, example }) {
  if (selection()) return link({ view: "traces", q: `weft.actor=${name}` }, "traces");
  return example && link({ view: "trace", id: example }, "trace");
}

/** @type {Column<Api["StatsRow"]>[]} */
const TIME_AND_EXAMPLE = [
  ["Total", (row) => duration(row.total_ms), "number wide"],
  ["Example", exampleOf, "number"],
];

/** @param {Api["Stats"] | undefined} stats @param {number} rowsMax */
export function endpointsOf(stats, rowsMax = 15) {
  const isFailing = (/** @type {Api["StatsRow"]} */ { errors, calls }) => errors >= 3 && errors >= 0.05 * calls;
  const rows = stats?.endpoints?.filter((row) => matches(row.name, row.target)) ?? [];
  rows.sort((a, b) => Number(isFailing(b)) - Number(isFailing(a)));
  const name = (/** @type {Api["StatsRow"]} */ row) =>
    html`<b>${row.target}</b>
      <div class="muted">${named("actor", row.name)}</div>`;
  return section(
    rows.some(isFailing) ? "Endpoints that fail, or take the most time" : "Endpoints that take the most time",
    table(
      "endpoints with calls",
      rows,
      [
        ["Endpoint", name, "endpoint"],
        ...FIGURES.filter(([title]) => title !== "Rate" && title !== "p50"),
        ["Where the time goes", partsOf, "text shares"],
        ...TIME_AND_EXAMPLE,
      ],
      rowsMax,
    ),
  );
}

/** @param {Api["StatsRow"]} row */
function statementOf({ name, target, calls, invocations, loops }) {
  const text = target ?? "";
  const shown =
    text.length > STATEMENT_LEN_MAX
      ? html`<details>
          <summary><code>${text.slice(0, 30)} … ${text.slice(30 - STATEMENT_LEN_MAX)}</code></summary>
          <pre>${text}</pre>
        </details>`
      : html`<code>${text}</code>`;
  const repeats = `repeated ${Math.round(calls / (invocations || 1))} times in a request: probably a loop`;
  return html`${shown}
    <div class="muted">${named("actor", name)} ${loops ? badge(repeats, "warn") : ""}</div>`;
}

/** @param {Api["Stats"] | undefined} stats @param {string[]} [actors] Only the statements of these. */
export function statementsOf(stats, actors) {
  const rows = stats?.statements?.filter((row) => actors?.includes(row.name) ?? true) ?? [];
  if (!rows.length) return "";
  return section(
    `Statements ${actors ? "of the linked actors " : ""}that take the most time`,
    table(
      "statements",
      rows.filter((row) => matches(row.name, row.target)),
      [
        ["Statement", statementOf, "text"],
        ...FIGURES.filter(([title]) => title === "Calls" || title === "Errors"),
        ["Mean", (row) => duration((row.total_ms ?? 0) / (row.calls || 1)), "number wide"],
        ...TIME_AND_EXAMPLE,
      ],
      10,
    ),
  );
}

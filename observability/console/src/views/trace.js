// One request, with its spans and its log lines.

import { search } from "../api.js";
import { clock, count, duration, short } from "../format.js";
import { badge, heading, hue, link, named, params, section, set, table } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { logTable } from "./logs.js";
import { recordingsOf } from "./recordings.js";
import { callOf, RESULT, traceQuery } from "./traces.js";

/** Deeper spans are not indented further. */
const INDENT_MAX = 12;

/** @typedef {Api["Span"] & { within: Api["Span"][], isFolded: boolean }} Row */

/** @param {Api["Span"]} span */
const isCall = ({ kind }) => kind === "client" || kind === "producer";

/** The spans whose state is the opposite of what the parameter `folded` says for all spans. */
const toggled = () => new Set(params().toggled?.split(","));

/** @param {string} id */
function toggle(id) {
  const ids = toggled();
  if (!ids.delete(id)) ids.add(id);
  set({ toggled: [...ids].join(",") });
}

/** Adds the descendants to each span. In tree order, they follow it directly. @param {Api["Span"][]} spans @returns {Row[]} */
function rowsOf(spans) {
  const [exceptions, foldsAll] = [toggled(), Boolean(params().folded)];

  return spans.map((span, at) => {
    let end = at + 1;
    while (spans[end]?.depth > span.depth) end++;
    const isFolded = end > at + 1 && exceptions.has(span.span_id) !== (foldsAll && span.depth > 0);
    return { ...span, within: spans.slice(at + 1, end), isFolded };
  });
}

/** @param {Row[]} rows */
function unfolded(rows) {
  const shown = [];
  for (let at = 0; at < rows.length; at += 1 + (rows[at].isFolded ? rows[at].within.length : 0)) shown.push(rows[at]);
  return shown;
}

/** An attribute, which links to the requests that have the same value. @param {[string, string]} attribute */
function attributeOf([key, value]) {
  const term = `${key}=${/\s/.test(value) ? `"${value}"` : value}`;
  const isSearchable = value && value.length <= 200 && !/["“”]/.test(value) && !/[\s="]/.test(key);
  return html`<div>${key}: ${isSearchable ? link({ view: "traces", q: term }, value) : value}</div>`;
}

/** @param {Row} row */
function nameOf(row) {
  const { within, isFolded } = row;
  const label = `${isFolded ? "Unfold" : "Fold"} ${callOf(row)}`;
  const button = html`<button aria-label=${label} aria-expanded=${!isFolded} @click=${() => toggle(row.span_id)}>
    ${isFolded ? "+" : "−"}
  </button>`;
  const hidden = isFolded ? badge(count(within.length, "span"), within.some((span) => span.is_error) ? "bad" : "") : "";

  return html`<div class="branch">
    <span>${"\u2003".repeat(Math.min(row.depth, INDENT_MAX))}</span>
    <span class="fold">${within.length ? button : ""}</span>
    <details>
      <summary>${isCall(row) ? "→" : html`<b>${short(row.actor)}</b>`} ${callOf(row)} ${hidden}</summary>
      <div class="attributes">${Object.entries(row.attributes).map(attributeOf)}</div>
    </details>
  </div>`;
}

/** @param {Row[]} rows @param {number} start In microseconds since 1970. */
function spanTable(rows, start) {
  const length = Math.max(1, ...rows.map((span) => span.start_us + span.duration_us - start));
  const actors = [...new Set(rows.map(({ actor }) => actor))];
  const axis = html`<div class="axis">
    ${[0, 0.25, 0.5, 0.75, 1].map((share) => html`<span>${share ? duration((share * length) / 1000) : 0}</span>`)}
  </div>`;
  const bar = (/** @type {Row} */ span) =>
    html`<svg class="bar ${isCall(span) ? "call" : ""}" aria-hidden="true">
      <rect
        class="part ${span.is_error ? "bad" : hue(actors.indexOf(span.actor))}"
        x="${(99 * (span.start_us - start)) / length}%"
        width="${0.5 + (99 * span.duration_us) / length}%"
        height="12"
        rx="2"
      />
    </svg>`;

  return table("spans", unfolded(rows), [["Span", nameOf, "name span"], [axis, bar, "text timeline"], ...RESULT]);
}

/** The spans in which failures began. @param {Row[]} rows */
function causesOf(rows) {
  const causes = rows.filter((span) => span.is_error && !span.within.some((inner) => inner.is_error));

  // The attempts of a job usually fail alike.
  const distinct = new Map(causes.map((span) => [`${span.actor} ${callOf(span)} ${span.cause}`, span]));

  return [...distinct.values()]
    .sort((a, b) => b.depth - a.depth)
    .slice(0, 3)
    .map(
      (span) =>
        html`<article class="card">
          <h2>The failure began in ${span.actor ? named("actor", span.actor) : span.name} on ${span.host}</h2>
          <p>${callOf(span).trim()}: ${span.cause ?? span.outcome}</p>
        </article>`,
    );
}

/** Finds the newest trace that matches the parameters, or else of the actor `otherwise`, and makes the page's address permanent. @param {import("../api.js").Reader} reader @param {Record<string, string>} wanted */
async function exampleOf(reader, wanted) {
  const [before, { q, actor, control, otherwise }] = [location.search, wanted];
  const newest = async (/** @type {Query} */ filter) =>
    (await reader.get("/v1/traces", { ...traceQuery(wanted), ...filter, limit: 1 })).traces.at(0)?.root_id;

  const id = (await newest({ search: q, actor, control })) ?? (otherwise && (await newest({ actor: otherwise })));
  if (id && location.search === before) history.replaceState(null, "", search({ view: "trace", id }));
  return id;
}

/** Without an `id`, the page shows an example of a search. @type {View} */
export async function trace(reader, wanted) {
  const id = wanted.id ?? (await exampleOf(reader, wanted));
  if (!id) return [heading("No example"), html`<p>No host has the trace of an affected request in memory.</p>`];

  const [{ spans, corrections, is_truncated }, lines, recordings] = await Promise.all([
    reader.get("/v1/trace", { id }, 60),
    reader.get("/v1/logs", { invocation: id, hosts: true, tail: 1000 }, 60),
    recordingsOf(reader, "Recordings", { id }),
  ]);
  const [rows, start] = [rowsOf(spans), Math.min(...spans.map((span) => span.start_us))];
  const notes = corrections.map(
    ({ host, shift_us }) =>
      `The clock of ${host} is about ${duration(Math.abs(shift_us) / 1000)} off, which is corrected. `,
  );

  return [
    heading(
      ["Trace ", html`<code>${id.slice(0, 16)}</code>`],
      spans.length
        ? html`<span class="muted">${clock(start / 1e6)} · ${count(spans.length, "span")}</span>
            <button @click=${() => set({ folded: true, toggled: null })}>Fold all</button>
            <button @click=${() => set({ folded: null, toggled: null })}>Unfold all</button>`
        : "",
    ),
    causesOf(rows),
    recordings,
    spans.length
      ? spanTable(rows, start)
      : html`<p>No host has this trace in memory. A busy host keeps ordinary requests only briefly.</p>`,
    html`<p class="muted">${notes}${is_truncated ? "More spans are not shown." : ""}</p>`,
    section("Log", logTable(lines, 1000)),
  ];
}

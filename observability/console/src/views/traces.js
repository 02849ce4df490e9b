// Lists of requests, and one request with its spans and its lines.

import { clock, duration, short } from "../format.js";
import { badge, heading, input, link, matches, named, section, select, table } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { logTable } from "./logs.js";
import { recordingsOf } from "./recordings.js";

/** Deeper spans are not indented further. */
const INDENT_MAX = 12;

export const traceFilters = () => [
  select("Outcome", "failed", [
    ["", "Any outcome"],
    ["true", "Failed"],
  ]),
  select("Duration", "over", [
    ["", "Any duration"],
    ["10", "Over 10 ms"],
    ["100", "Over 100 ms"],
    ["1000", "Over 1 s"],
  ]),
];

/** @param {Record<string, string>} params */
export const traceQuery = ({ failed, over }) => ({ failed, over_us: over && Number(over) * 1000 });

/** @param {Api["Span"]} span */
function callOf({ name, actor, attributes }) {
  const callee = attributes["rpc.service"]?.split(/[/@]/)[1];
  if (callee) return `${callee}.${attributes["rpc.method"]}`;
  if (attributes["db.query.summary"]) return attributes["db.query.summary"];
  const ofStep = actor ? undefined : (attributes["weft.app"] ?? attributes["weft.actor"]);
  const subject =
    attributes["url.path"] ??
    attributes["weft.endpoint"] ??
    attributes["weft.provider"] ??
    attributes["server.address"] ??
    ofStep;
  return `${name} ${short(subject ?? "")}`;
}

/** @type {Column<Api["Span"]>[]} */
const RESULT = [
  ["Host", (span) => span.host, "name wide"],
  ["Took", (span) => duration(span.duration_us / 1000), "number"],
  ["Outcome", (span) => badge(span.attributes["weft.result"] ?? span.outcome, span.is_error ? "bad" : "")],
];

/** @param {Api["Span"][]} spans */
export function traceTable(spans) {
  return table("traces", spans, [
    ["At", (span) => link({ view: "trace", id: span.root_id }, clock(span.start_us / 1e6))],
    ["Call", (span) => `${short(span.actor)} ${callOf(span)}`, "call"],
    ...RESULT,
    ["Cause", (span) => span.cause, "text wide"],
  ]);
}

/** @type {View} */
export async function traces(reader, params) {
  const listed = await reader.get("/v1/traces", { ...traceQuery(params), control: params.control, limit: 200 });
  const id = params.q?.trim() ?? "";
  return [
    heading(
      "Traces",
      input("Filter, or paste an id"),
      select("Kind", "control", [
        ["", "Requests"],
        ["true", "Control plane"],
      ]),
      traceFilters(),
    ),
    /^[\da-f-]{8,}$/i.test(id)
      ? html`<p>${link({ view: "trace", id }, `Open trace ${id}`)}</p>`
      : traceTable(listed.traces.filter((span) => matches(span.actor, span.host, callOf(span)))),
  ];
}

/** @type {View} */
export async function trace(reader, { id }) {
  const [{ spans, corrections, is_truncated }, lines, recordings] = await Promise.all([
    reader.get("/v1/trace", { id }, 60),
    reader.get("/v1/logs", { invocation: id, hosts: true, tail: 1000 }, 60),
    recordingsOf(reader, "Recordings", { id }),
  ]);
  const start = Math.min(...spans.map((span) => span.start_us));
  const length = Math.max(1, ...spans.map((span) => span.start_us + span.duration_us - start));
  // In tree order, the descendants of a span follow it directly.
  const containsFailure = (/** @type {number} */ at) =>
    Number(spans.slice(at + 1).find((span) => span.is_error || span.depth <= spans[at].depth)?.depth) > spans[at].depth;
  const causes = spans
    .filter((span, at) => span.is_error && !containsFailure(at))
    .sort((a, b) => b.depth - a.depth)
    .slice(0, 3);
  const axis = html`<div class="axis">
    ${[0, 0.25, 0.5, 0.75, 1].map((share) => html`<span>${share ? duration((share * length) / 1000) : 0}</span>`)}
  </div>`;
  const isCall = (/** @type {Api["Span"]} */ span) => span.kind === "client" || span.kind === "producer";
  const notes = corrections.map(
    ({ host, shift_us }) =>
      `The clock of ${host} is about ${duration(Math.abs(shift_us) / 1000)} off, which is corrected. `,
  );
  return [
    heading(
      ["Trace ", html`<code>${id.slice(0, 16)}</code>`],
      html`<span class="muted">${spans.length ? clock(start / 1e6) : ""}</span>`,
    ),
    causes.map(
      (span) =>
        html`<article class="card">
          <h2>The failure began in ${span.actor ? named("actor", span.actor) : span.name} on ${span.host}</h2>
          <p>${span.cause ?? span.outcome}</p>
        </article>`,
    ),
    recordings,
    spans.length
      ? ""
      : html`<p>No host has this trace in memory. A busy host keeps ordinary requests only briefly.</p>`,
    table("spans", spans, [
      [
        "Span",
        (span) =>
          html`<details>
            <summary>
              ${"\u2003".repeat(Math.min(span.depth, INDENT_MAX))}${isCall(span) ? "→" : html`<b>${short(span.actor)}</b>`}
              ${callOf(span)}
            </summary>
            <pre>${Object.entries(span.attributes).map(([key, value]) => `${key}: ${value}\n`)}</pre>
          </details>`,
        "name span",
      ],
      [
        axis,
        (span) =>
          html`<svg class="bar ${isCall(span) ? "call" : ""}" aria-hidden="true">
            <rect
              class=${span.is_error ? "errors" : "calls"}
              x="${(99 * (span.start_us - start)) / length}%"
              width="${0.5 + (99 * span.duration_us) / length}%"
              height="12"
              rx="2"
            />
          </svg>`,
        "text timeline",
      ],
      ...RESULT,
    ]),
    html`<p class="muted">${notes}${is_truncated ? "More spans are not shown." : ""}</p>`,
    // A host of an older version sends all its lines.
    section(
      "Log",
      logTable(
        lines.filter((line) => line.root_id),
        1000,
      ),
    ),
  ];
}

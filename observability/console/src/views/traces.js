// Lists of requests, and one request with its spans and its lines.

import { clock, duration, seconds, short } from "../format.js";
import { badge, heading, input, link, matches, named, section, select, table } from "../ui.js";
import { html } from "../vendor/lit-html.js";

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
function callOf({ name, attributes }) {
  return attributes["rpc.method"] ?? `${name} ${attributes["url.path"] ?? ""}`;
}

/** @type {Column<Api["Span"]>[]} */
const RESULT = [
  ["Host", (span) => span.host, "name wide"],
  ["Took", (span) => duration(span.duration_us / 1000), "number"],
  ["Outcome", (span) => badge(span.outcome, span.is_error ? "bad" : "")],
];

/** @param {Api["Span"][]} spans */
export function traceTable(spans) {
  return table("traces", spans, [
    ["At", (span) => link({ view: "trace", id: span.root_id }, clock(span.start_us / 1e6))],
    ["Call", (span) => `${short(span.actor)} ${callOf(span)}`, "text"],
    ...RESULT,
  ]);
}

/** @param {Record<string, string>[]} lines @param {1 | -1} order */
export function logTable(lines, order) {
  // The digits after the millisecond decide between lines of one invocation.
  const time = (/** @type {Record<string, string>} */ line) => line.timestamp.replace("Z", "");
  const rows = lines
    .filter((line) => line.message && matches(...Object.values(line)))
    .sort((a, b) => (time(a) < time(b) ? -order : order));
  return table("lines", rows, [
    [
      "At",
      ({ timestamp, root_id: id }) =>
        id ? link({ view: "trace", id }, clock(seconds(timestamp))) : clock(seconds(timestamp)),
    ],
    ["Level", ({ level }) => badge(level, level === "ERROR" ? "bad" : level === "WARN" ? "warn" : ""), "wide"],
    ["From", (line) => `${line.logged_by} ${short(line.actor ?? "")}`, "name wide"],
    [
      "Message",
      ({ message, detail, reason }) =>
        detail || reason
          ? html`<details>
              <summary>${message}</summary>
              <pre>${detail || reason}</pre>
            </details>`
          : message,
      "text log",
    ],
  ]);
}

/** @type {View} */
export async function traces(reader, params) {
  const listed = await reader.get("/v1/traces", { ...traceQuery(params), limit: 200 });
  const id = params.q?.trim() ?? "";
  return [
    heading("Traces", input("Filter, or paste an id"), traceFilters()),
    /^[\da-f-]{8,}$/i.test(id)
      ? html`<p>${link({ view: "trace", id }, `Open trace ${id}`)}</p>`
      : traceTable(listed.traces.filter((span) => matches(span.actor, span.host, callOf(span)))),
  ];
}

/** @type {View} */
export async function trace(reader, { id }) {
  const [{ spans, corrections, is_truncated }, lines] = await Promise.all([
    reader.get("/v1/trace", { id }, 60),
    reader.get("/v1/logs", { invocation: id, hosts: true, tail: 1000 }, 60),
  ]);
  const start = Math.min(...spans.map((span) => span.start_us));
  const length = Math.max(1, ...spans.map((span) => span.start_us + span.duration_us - start));
  const failedParents = new Set(spans.filter((span) => span.is_error).map((span) => span.parent_id));
  const causes = spans.filter((span) => span.is_error && !failedParents.has(span.span_id)).slice(0, 3);
  const isCall = (/** @type {Api["Span"]} */ span) => span.kind === "client" || span.kind === "producer";
  const notes = corrections.map(
    ({ host, shift_us }) =>
      `The clock of ${host} is about ${duration(Math.abs(shift_us) / 1000)} off, which is corrected. `,
  );
  return [
    heading(["Trace ", html`<code>${id.slice(0, 16)}</code>`]),
    causes.map(
      (span) =>
        html`<article class="card">
          <h2>Cause: ${named("actor", span.actor)} on ${span.host}</h2>
          <p>${span.cause ?? span.outcome}</p>
        </article>`,
    ),
    table("spans", spans, [
      [
        "Span",
        (span) => [
          "\u2003".repeat(Math.min(span.depth, INDENT_MAX)),
          isCall(span) ? "→" : named("actor", span.actor),
          " ",
          callOf(span),
        ],
        "name",
      ],
      [
        "Time",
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
        "text wide",
      ],
      ...RESULT,
    ]),
    html`<p class="muted">${notes}${is_truncated ? "More spans are not shown." : ""}</p>`,
    // A host of an older version sends all its lines.
    section(
      "Log",
      logTable(
        lines.filter((line) => line.root_id),
        1,
      ),
    ),
  ];
}

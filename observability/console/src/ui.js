// Elements that all pages use. The URL contains the entire state of a page.

import { post, search } from "./api.js";
import { clock, count, isBuiltIn, percent, percentile, rate, short, span } from "./format.js";
import { html } from "./vendor/lit-html.js";

/** The number of rows that a table shows before it offers a "Show all" button. */
const ROWS_MAX = 100;
/** Hosts keep their figures for this many seconds. */
const RETAINED_S = 3600;

export const params = () => Object.fromEntries(new URLSearchParams(location.search));

/** Changes parameters of the current page. @param {Query} changes */
export function set(changes) {
  history.replaceState(null, "", search({ ...params(), ...changes }));
  dispatchEvent(new Event("refresh"));
}

/** The address of another page, with the same time unless `page` names one. @param {Query} page */
export function address(page) {
  const { window, from, to } = params();
  return search({ window, from, to, ...page });
}

/** @param {Query} page @param {unknown} content */
export const link = (page, content) => html`<a href=${address(page)}>${content}</a>`;

/** @param {"app" | "actor" | "provider" | "host"} view @param {string} name */
export const named = (view, name) => (isBuiltIn(name) ? short(name) : link({ view, name }, short(name)));

/** Text whose parts in backticks are commands or names. @param {string} text */
export const prose = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** @param {string} title @param {unknown} content */
export const section = (title, content) =>
  html`<section>
    <h2>${title}</h2>
    ${content}
  </section>`;

/** Labelled values. @param {[string, unknown][]} pairs */
export const facts = (pairs) =>
  html`<dl class="card">
    ${pairs.map(
      ([label, value]) =>
        html`<div>
          <dt>${label}</dt>
          <dd>${value ?? "–"}</dd>
        </div>`,
    )}
  </dl>`;

/** @param {unknown} text @param {"good" | "bad" | "warn" | "accent" | ""} tone */
export const badge = (text, tone = "") => html`<span class="badge ${tone}">${text}</span>`;

/** The number of colors that tell lines and actors apart. None of them is red, which means failure. */
export const HUES_LEN = 6;

/** The name of a color. @param {number} at */
export const hue = (at) => `hue-${at % HUES_LEN}`;

/** Whether any of the arguments contains the page's filter string. @param {...unknown} texts */
export const matches = (...texts) =>
  texts
    .join(" ")
    .toLowerCase()
    .includes((params().q ?? "").trim().toLowerCase());

/** @param {string} label @param {string} name The parameter. */
export function input(label, name = "q") {
  const change = (/** @type {{ target: HTMLInputElement }} */ event) => set({ [name]: event.target.value });
  return html`<input
    type="search"
    aria-label=${label}
    placeholder=${label}
    .value=${params()[name] ?? ""}
    @input=${change}
  />`;
}

/** @param {string} label @param {string} name The parameter. @param {string[][]} options Values and their texts. */
export function select(label, name, options) {
  const change = (/** @type {{ target: HTMLSelectElement }} */ event) => set({ [name]: event.target.value });
  const items = options.map(
    ([value, text]) => html`<option value=${value} .selected=${value === (params()[name] ?? "")}>${text}</option>`,
  );
  return html`<select aria-label=${label} @change=${change}>
    ${items}
  </select>`;
}

/** The time that was selected by dragging over a chart, in seconds since 1970. */
export function selection() {
  const [from, to] = [params().from, params().to].map((text) => Math.floor(Number(text)));
  return from > 0 && to > from ? { from: Math.max(from, to - RETAINED_S), to } : undefined;
}

/** The length of the chosen time, in seconds. */
export function windowS() {
  const selected = selection();
  return selected ? selected.to - selected.from : Number(params().window) || 600;
}

/** The chosen time in words. */
export function windowText() {
  const selected = selection();
  return selected ? `${clock(selected.from)} to ${clock(selected.to)}` : `last ${span(windowS())}`;
}

/** The control for the time of a page. */
export function windows() {
  if (!selection()) {
    return select("Window", "window", [
      ["60", "Last minute"],
      [params().window === "600" ? "600" : "", "Last 10 minutes"],
      ["3600", "Last hour"],
    ]);
  }

  const others = [
    ["traces", "Traces"],
    ["logs", "Logs"],
  ].filter(([view]) => view !== params().view);
  return html`${badge(windowText(), "accent")} ${others.map(([view, name]) => link({ view }, `${name} of this time`))}
    <button @click=${() => set({ from: null, to: null })}>Back to now</button>`;
}

/** @param {unknown} title @param {...unknown} controls */
export const heading = (title, ...controls) =>
  html`<div class="heading">
    <h1>${title}</h1>
    ${controls}
  </div>`;

/** Shows a message at the top of the page. */
export const notify = (/** @type {string} */ detail) => dispatchEvent(new CustomEvent("refresh", { detail }));

/**
 * A button that asks for confirmation and then posts a change.
 * @param {string} label
 * @param {string} question
 * @param {keyof Routes} path
 * @param {object} body
 */
export function action(label, question, path, body, method = "POST") {
  const run = () => {
    if (!confirm(`${question}?`)) return;
    notify(`${question} …`);
    post(path, body, method).then(
      ({ outcome = "ok", detail, unknown }) => {
        if (unknown?.length) notify(`${question}: ${unknown.length} not found.`);
        else notify(outcome === "ok" ? `${question}: done.` : `${question} ${outcome}: ${detail}`);
      },
      (error) => notify(`${question} failed: ${error.message}`),
    );
  };
  return html`<button @click=${run} title=${question}>${label}</button>`;
}

/**
 * @template Row
 * @param {string} things What the rows are.
 * @param {Row[]} rows
 * @param {Column<Row>[]} columns
 */
export function table(things, rows, columns, rowsMax = ROWS_MAX) {
  if (!rows.length) return html`<p class="muted">No ${things}.</p>`;
  const shown = params().all ? rows : rows.slice(0, rowsMax);
  const more = html`<p><button @click=${() => set({ all: true })}>Show all ${count(rows.length, "row")}</button></p>`;
  return html`<div class="scroll" tabindex="0" role="group" aria-label=${things}>
      <table>
        <thead>
          <tr>
            ${columns.map(([title, , kind]) => html`<th class=${kind ?? ""}>${title}</th>`)}
          </tr>
        </thead>
        <tbody>
          ${shown.map(
            (row) =>
              html`<tr>
                ${columns.map(([, cell, kind]) => html`<td class=${kind ?? ""}>${cell(row)}</td>`)}
              </tr>`,
          )}
        </tbody>
      </table>
    </div>
    ${shown.length < rows.length ? more : ""}`;
}

/** @type {Column<Api["StatsRow"]>[]} */
export const FIGURES = [
  ["Calls", (row) => row.calls.toLocaleString("en"), "number wide"],
  ["Rate", (row) => rate(row.rate), "number"],
  ["Errors", (row) => (row.errors ? html`<b class="bad">${row.errors} (${percent(row)})</b>` : 0), "number"],
  ["p50", (row) => percentile(row.p50_ms), "number wide"],
  ["p95", (row) => percentile(row.p95_ms), "number"],
];

/** The figures of HTTP requests. @type {Column<Api["StatsRow"]>[]} */
export const REQUEST_FIGURES = FIGURES.toSpliced(3, 0, ["Rejected", (row) => row.rejected ?? 0, "number wide"]);

/** @type {Column<Api["StatsRow"]>[]} */
export const LOAD = [
  ["In flight", (row) => row.load?.in_flight, "number wide"],
  ["Queued", (row) => row.load?.queued, "number wide"],
  ["Shed", (row) => row.shed, "number wide"],
];

/** The figures of `name`, or zeros. @param {Api["StatsRow"][]} rows @param {string} name @returns {Api["StatsRow"]} */
export function figuresOf(rows, name) {
  return (
    rows.find((row) => row.name === name) ?? {
      name,
      calls: 0,
      errors: 0,
      shed: 0,
      rate: 0,
      p50_ms: null,
      p95_ms: null,
      p99_ms: null,
      total_ms: 0,
    }
  );
}

/**
 * Sorts rows with errors first, and then by name, so that rows keep their positions between refreshes.
 * @param {Api["StatsRow"][]} rows
 */
export function ordered(rows) {
  const key = (/** @type {Api["StatsRow"]} */ row) => `${row.errors ? 0 : 1} ${row.name} ${row.target}`;
  return rows.toSorted((a, b) => (key(a) < key(b) ? -1 : 1));
}

// Signs in, chooses the page by the address, and refreshes it.

import { ApiError, post, Reader } from "./api.js";
import { clock, seconds } from "./format.js";
import { address, badge, params, prose, selection, set } from "./ui.js";
import { html, render } from "./vendor/lit-html.js";
import { actor } from "./views/actor.js";
import { app, apps } from "./views/apps.js";
import { host } from "./views/host.js";
import { hosts } from "./views/hosts.js";
import { jobs } from "./views/jobs.js";
import { events, messages, schedules } from "./views/lists.js";
import { logs } from "./views/logs.js";
import { overview } from "./views/overview.js";
import { provider } from "./views/provider.js";
import { stores } from "./views/stores.js";
import { trace } from "./views/trace.js";
import { traces } from "./views/traces.js";

const REFRESH_MS = 2000;
/** If a refresh takes longer than this, the page shows a warning. */
const LATE_MS = 5000;
/** The name of the time zone in which the page shows all times. */
const ZONE = new Intl.DateTimeFormat("en", { timeZoneName: "short" }).formatToParts().at(-1)?.value;
const MENU = { overview, hosts, apps, stores, traces, logs, schedules, jobs, messages, events };
const VIEWS = new Map(Object.entries({ ...MENU, app, actor, provider, host, trace }));

const page = {
  content: /** @type {unknown} */ (""),
  warnings: /** @type {string[]} */ ([]),
  notice: "",
  updated: 0,
  isStale: false,
  lattice: "",
};
let timer = 0;
/** Counts refreshes: only the last one is shown. */
let latest = 0;

async function refresh() {
  const [own, wanted] = [++latest, params()];
  const reader = new Reader(Boolean(wanted.paused), selection()?.to);
  const stale = (/** @type {string} */ why) => [
    page.updated ? `${why}. Showing data from ${clock(page.updated)}.` : why,
  ];
  clearTimeout(timer);
  timer = window.setTimeout(() => draw({ warnings: stale("Waiting for the lattice"), isStale: true }), LATE_MS);
  const changes = await (VIEWS.get(wanted.view) ?? overview)(reader, wanted).then(
    (content) => {
      const silent = reader.silent.size ? [`no answer from ${[...reader.silent].join(", ")}`] : [];
      const warnings = [...silent, ...reader.gaps].map((gap) => `Incomplete: ${gap}`);
      return { content, warnings, isStale: false, updated: (wanted.paused && page.updated) || seconds() };
    },
    (error) =>
      error instanceof ApiError && error.code === "session"
        ? signedOut()
        : { warnings: stale(error.message), isStale: true },
  );
  if (own !== latest) return;
  clearTimeout(timer);
  draw(changes);
  // A client of one namespace may not read the host, so its header names no lattice.
  reader.get("/v1/host", {}, 600).then(
    ({ lattice, host }) => page.lattice || draw({ lattice: lattice?.name ?? host }),
    () => {},
  );
  if (!wanted.paused && !document.hidden) timer = window.setTimeout(refresh, REFRESH_MS);
}

function signedOut() {
  localStorage.setItem("wanted", location.search);
  const content = html`<h1>Sign in</h1>
    <p>Open the last link that <code>weft console</code> has printed. Each link works once.</p>`;
  return { content, warnings: [], isStale: false, updated: 0 };
}

/** Trades the code of a link for a session, and returns to the page that was opened before. */
async function signIn() {
  const code = new URLSearchParams(location.hash.slice(1)).get("code");
  if (!code) return;
  history.replaceState(null, "", `/${location.search || localStorage.getItem("wanted") || ""}`);
  localStorage.removeItem("wanted");
  // If the link was already used, the page asks for a new link, unless this browser is already signed in.
  const session = await post("/session", { code }).catch(() => undefined);
  if (session) localStorage.setItem("key", session.key);
}

/** @param {Partial<typeof page>} changes */
function draw(changes) {
  Object.assign(page, changes);
  const { view = "overview", name, paused } = params();
  const current = { app: "apps", actor: "apps", provider: "apps", host: "hosts", trace: "traces" }[view] ?? view;
  const menu = Object.keys(MENU).map(
    (view) => html`<a href=${address({ view })} aria-current=${view === current}>${view}</a>`,
  );
  document.title = `${name ?? view} · Weft`;
  document.documentElement.style.colorScheme = localStorage.getItem("theme") ?? "";
  render(
    html`<header>
        <b><img src="/icon.svg" alt="" />Weft ${page.lattice ? badge(page.lattice) : ""}</b>
        <nav>${menu}</nav>
        <span class="muted">${page.updated ? `${clock(page.updated)} ${ZONE}` : ""}</span>
        <button class=${paused ? "warn" : ""} @click=${() => set({ paused: !paused })}>
          ${paused ? "Resume" : "Pause"}
        </button>
        <button @click=${switchTheme}>${isDark() ? "Light" : "Dark"}</button>
      </header>
      <main tabindex="-1" class=${page.isStale ? "stale" : ""}>
        <div role="status">
          ${[page.notice, ...page.warnings].filter(Boolean).map((text) => html`<p>${prose(text)}</p>`)}
        </div>
        ${page.content}
      </main>`,
    document.body,
  );
}

function isDark() {
  const chosen = localStorage.getItem("theme");
  return chosen ? chosen === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
}

function switchTheme() {
  localStorage.setItem("theme", isDark() ? "light" : "dark");
  draw({});
}

async function open() {
  await signIn();
  draw({ content: "", warnings: [], notice: "", updated: 0 });
  await refresh();
}

addEventListener("click", (event) => {
  const target = event.target instanceof Element && event.target.closest("a")?.getAttribute("href");
  if (!target || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  history.pushState(null, "", target);
  document.querySelector("main")?.focus();
  open();
});
addEventListener("keydown", (event) => {
  const filter = document.querySelector("input");
  if (event.key !== "/" || !filter || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  filter.focus();
});
addEventListener("refresh", (event) => {
  draw(event instanceof CustomEvent ? { notice: event.detail } : {});
  refresh();
});
addEventListener("popstate", open);
addEventListener("visibilitychange", refresh);
open();

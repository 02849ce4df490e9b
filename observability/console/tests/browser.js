// Starts consoles and opens their pages. A page must not report errors or contact other sites.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import { NATS, start, WAIT_MS, WEFT } from "./lattice.js";

const browser = await chromium.launch({ executablePath: process.env.TEST_CHROMIUM, args: ["--disable-gpu"] });
/** @type {string[]} */
const errors = [];

export const [WIDE, PHONE] = [
  { width: 1280, height: 800 },
  { width: 390, height: 844 },
];

/** Starts a console and a page that has not signed in. @param {object} env What the console connects to. */
export async function prepare(env = { WEFT_NATS: NATS }) {
  const { link } = await start("console", [WEFT, "console", "--listen", "127.0.0.1:0"], env).next();
  return { page: await newPage(new URL(link).origin), link };
}

/** Opens an empty page with its own cookies and connections. @param {string} baseURL @param {RegExp} [others] URLs that it may use too. */
export async function newPage(baseURL, others) {
  const page = await browser.newPage({ baseURL, viewport: WIDE });
  page.setDefaultTimeout(WAIT_MS);
  page.on("pageerror", (error) => errors.push(String(error.stack)));
  page.on("console", (line) => line.text().includes("Content Security Policy") && errors.push(line.text()));
  const isAllowed = (/** @type {string} */ url) => url.startsWith(baseURL) || others?.test(url);
  page.on("request", (request) => isAllowed(request.url()) || errors.push(request.url()));
  page.on("dialog", (dialog) => dialog.accept());
  return page;
}

/** The first screen. @param {object} [env] */
export async function signIn(env) {
  const { page, link } = await prepare(env);
  await page.goto(link);
  await page.getByText("Latest changes").waitFor();
  return page;
}

/** Runs a scenario and ends the process. @param {() => Promise<void>} scenario */
export async function run(scenario) {
  await scenario().catch(async (error) => {
    for (const page of browser.contexts().flatMap((context) => context.pages()))
      console.error(await page.innerText("body"), errors);
    throw error;
  });
  assert.deepEqual(errors, []);
  await browser.close();
  process.exit();
}

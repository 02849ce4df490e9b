// Makes the pictures of docs/operate/console.md: a bad release, and then a store that goes away.

import { setTimeout as sleep } from "node:timers/promises";
import { PHONE, run, signIn, WIDE } from "./browser.js";
import { app, deploy, load, proxy, send, shop, threeHosts } from "./lattice.js";

await run(async () => {
  const [[{ http }], line] = [await threeHosts(), await proxy(process.argv[2])];
  load(6, await shop(http, { goods: { capability: "key-value", backend: "redis", config: { url: line.url } } }));
  await deploy(app("search", "config"));
  load(40, () => send(`${http}/search`));
  const page = await signIn();
  /** @param {string} name @param {string} view @param {typeof WIDE} size @param {"light" | "dark"} colorScheme */
  const take = async (name, view, size, colorScheme) => {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    await page.goto(`/?view=${view}`);
    await page.locator("h1").waitFor();
    await page.screenshot({ path: `../../../docs/operate/console/${name}.png`, fullPage: size === WIDE });
  };
  await sleep(60_000);
  await deploy(app("search", "config", { config: { "trap-percent": 5 } }));
  await sleep(50_000);
  line.cut();
  await sleep(10_000);
  await take("overview", "overview", WIDE, "light");
  await take("phone", "overview", PHONE, "dark");
  await take("app", "app&name=shop", WIDE, "dark");
});

// Makes the pictures of docs/operate/console.md: a healthy shop with changing traffic, a few mistaken requests and a deploy.

import { setTimeout as sleep } from "node:timers/promises";
import { PHONE, run, signIn, WIDE } from "./browser.js";
import { load, send, shop, threeHosts, weft } from "./lattice.js";

await run(async () => {
  const hosts = await threeHosts();
  const providers = { goods: { capability: "key-value", backend: "redis", config: { url: process.argv[2] } } };
  await shop(hosts[0].http, providers);

  /** Most visitors browse, some order, and a few follow a dead link. */
  const visit = () => {
    const [{ http }, choice] = [hosts[Math.floor(Math.random() * hosts.length)], Math.random()];
    const lines = [{ product: "rug", quantity: 1 }];
    if (choice < 0.1) return send(`${http}/api/orders`, JSON.stringify({ customer: "Ada", lines }));
    return send(
      `${http}${choice < 0.105 ? "/api/products/sofa" : choice < 0.5 ? "/api/products/rug" : "/api/products"}`,
    );
  };
  load(40, async () => Math.random() < 0.6 + 0.25 * Math.sin(Date.now() / 25_000) && visit());

  await sleep(110_000);
  await shop(hosts[0].http, providers, "version: 1.1.0\n", (text) => text.replace(/^version:.*\n/m, ""));
  await sleep(70_000);

  const page = await signIn();
  /** @param {string} file @param {string} view @param {typeof WIDE} size @param {"light" | "dark"} colorScheme */
  const take = async (file, view, size, colorScheme) => {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    await page.goto(`/?view=${view}`);
    await page.locator("h1").waitFor();
    await page.screenshot({ path: `../../../docs/${file}.png` });
  };
  const { traces } = JSON.parse(await weft("get", "traces", "--actor", "orders", "--limit", "1"));

  await take("operate/console/overview", "overview", { ...WIDE, height: 1000 }, "light");
  await take("operate/console/phone", "overview", PHONE, "dark");
  await take("operate/console/app", "app&name=shop", { ...WIDE, height: 1300 }, "dark");
  await take("operate/console/trace", `trace&id=${traces[0].root_id}`, WIDE, "light");
  await take("map", "app&name=shop", { ...WIDE, height: 900 }, "light");
});

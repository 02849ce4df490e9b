// An EventSource that connects while its host has lost NATS.

import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { newPage, run } from "../browser.js";
import { deploy, FOLDER, host, NATS, send, until } from "../lattice.js";
import { measured, pusher } from "./clients.js";

const PAGE = `<script>
  const stream = "/api/respond?body=retry:100%0A%0A&headers=content-type:text/event-stream|grip-hold:stream|grip-channel:news";
  new EventSource(stream).onmessage = ({ data }) => (document.title = data);
</script>`;

/** @type {Set<import("node:net").Socket>} */
const open = new Set();
let isDown = false;
const line = createServer((near) => {
  if (isDown) return near.destroy();
  const far = connect(Number(new URL(NATS).port), "127.0.0.1");
  near.pipe(far).pipe(near);
  for (const end of [near, far]) open.add(end.on("error", () => {}));
});
await once(line.listen(0, "127.0.0.1"), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (line.address());

await run(async () => {
  const { http, monitor } = await host("eu-1", [], `nats://127.0.0.1:${port}`);
  mkdirSync(`${FOLDER}/dist`);
  writeFileSync(`${FOLDER}/dist/index.html`, PAGE);
  await deploy(pusher([{ files: "dist" }, { path: "/api", push: true }]));
  isDown = true;
  for (const end of open) end.destroy();
  const page = await newPage(http);
  await page.goto("/");
  await measured(monitor, /^weft_http_requests_rejected_total.*"push-unavailable"} [1-9]/);
  isDown = false;
  await until("a message arrives", async () => {
    await send(`${http}/api/publish?subject=news`, "back");
    return (await page.title()) === "back";
  });
});

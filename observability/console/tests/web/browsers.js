// Two browsers on different hosts, with a deploy between two messages. conduit.js does the same with a real app.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { newPage, run, signIn } from "../browser.js";
import { deploy, FOLDER, host, weft } from "../lattice.js";
import { pusher } from "./clients.js";

const PAGE = `<input onchange="fetch('/api/publish?subject=comments', { method: 'POST', body: this.value })"><script>
  const show = (text) => (document.body.appendChild(document.createElement("p")).textContent = text);
  const stream = "/api/respond?body=:%0A&headers=content-type:text/event-stream|grip-hold:stream|grip-channel:comments";
  for (const client of [new WebSocket("/api/?follow=comments"), new EventSource(stream)])
    for (const type of ["open", "message", "error", "close"])
      client.addEventListener(type, ({ data }) => show(client.constructor.name + " " + (data ?? type)));
</script>`;

/** @param {string} version */
function release(version) {
  mkdirSync(`${FOLDER}/dist`, { recursive: true });
  writeFileSync(`${FOLDER}/dist/index.html`, `<title>${version}</title>${PAGE}`);
  return deploy(pusher([{ files: "dist" }, { path: "/api", push: true }], { version }));
}

await run(async () => {
  const hosts = [await host("eu-1"), await host("eu-2")];
  await release("1");
  const [writer, reader] = await Promise.all(hosts.map(({ http }) => newPage(http)));
  /** @param {string} text */
  const seen = (text) =>
    Promise.all(
      [writer, reader].flatMap((page) =>
        ["WebSocket", "EventSource"].map((client) => page.getByText(`${client} ${text}`).waitFor()),
      ),
    );
  await Promise.all([writer.goto("/"), reader.goto("/")]);
  await seen("open");
  for (const comment of ["before", "after"]) {
    if (comment === "after") await release("2");
    await writer.fill("input", comment);
    await writer.press("input", "Enter");
    await seen(comment);
  }
  assert.equal(await reader.locator("p").count(), 6, "no client has connected again");

  assert.match(await weft("top", "push", "--output", "text"), /web +4 +8 /);
  const overview = await signIn();
  await overview.getByRole("link", { name: "web", exact: true }).first().click();
  await overview.getByRole("row", { name: "web 4 8 0" }).waitFor();
  await overview.getByRole("cell", { name: "static files" }).waitFor();
  await reader.reload();
  assert.equal(await reader.title(), "2");
});

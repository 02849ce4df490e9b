// The example Conduit: on the embedded stores, and then on Postgres and three hosts with two browsers.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { newPage, run } from "../browser.js";
import { FOLDER, threeHosts, until, WEFT, weft } from "../lattice.js";
import { inProject, project } from "./project.js";

/** @param {number} delay */
const release = (delay) =>
  weft(
    "deploy",
    `${project}/app.yaml`,
    "--overlay",
    `${project}/postgres.yaml`,
    "--set",
    `providers.db.config.url=${process.argv[2]}`,
    "--set",
    `actors.api.config.welcome-delay-seconds=${delay}`,
  );

/** Waits for a mail in the log of any host. @param {RegExp} pattern */
async function mail(pattern) {
  const find = () =>
    ["eu-1", "eu-2", "us-1"]
      .map((name) => readFileSync(`${FOLDER}/${name}.log`, "utf8"))
      .join()
      .match(pattern);
  await until(`a mail matches ${pattern}`, async () => find());
  return String(find());
}

/** @param {import("playwright-core").Page} page @param {string} button @param {Record<string, string>} fields */
async function submit(page, button, fields) {
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label).fill(value);
  await page.getByRole("button", { name: button }).click();
}

await run(async () => {
  inProject([WEFT, "test"]);
  inProject([WEFT, "build", "--overlay", "postgres.yaml"]);
  const hosts = await threeHosts();
  await release(1);
  inProject(["npm", "test"], { WEFT_URL: hosts[0].http });

  const [writer, reader] = [await newPage(hosts[1].http), await newPage(hosts[2].http)];
  await writer.goto("/register");
  await submit(writer, "Sign up", { Username: "writer", Email: "writer@example.com", Password: "correct horse" });
  await writer.getByRole("link", { name: "Write", exact: true }).click();
  await submit(writer, "Publish", { Title: "On weaving", Description: "Threads", Body: "Warp and weft" });
  await writer.waitForURL(/article/);
  let sockets = 0;
  reader.on("websocket", () => sockets++);
  await reader.goto(new URL(writer.url()).pathname);
  await reader.getByText("Live").waitFor();
  for (const comment of ["<b>before</b>", "after the deploy"]) {
    if (comment.startsWith("after")) await release(2);
    await submit(writer, "Post comment", { Comment: comment });
    await reader.getByText(comment).waitFor();
  }
  assert.equal(sockets, 1, "the reader has not connected again");

  await mail(/mail to writer@example.com: Welcome/);
  await reader.goto("/reset");
  await submit(reader, "Send link", { Email: "writer@example.com" });
  const link = await mail(/\/reset#[0-9a-f-]{36}/);
  for (const outcome of ["Settings", "token is invalid or has expired"]) {
    await reader.goto("/");
    await reader.goto(link);
    await submit(reader, "Set password", { Password: "battery staple" });
    await reader.getByText(outcome).waitFor();
  }
  await writer.reload();
  await writer.waitForURL(/login/);
});

// An app with the guest `pusher`, and clients for its held connections.

import assert from "node:assert/strict";
import { on, once } from "node:events";
import { WebSocket } from "ws";
import { app, until } from "../lattice.js";

/** @param {object[]} routes Their actor is `pusher`, unless they have `files`. */
export const pusher = (routes, { name = "web", version = "1", provider = {} } = {}) =>
  app(
    name,
    "pusher",
    { env: { VERSION: version }, links: { "wasmcloud:messaging": { provider: "events" } } },
    {
      providers: { events: { capability: "messaging", backend: "lattice", ...provider } },
      routes: routes.map((route) => ("files" in route ? route : { actor: "api", ...route })),
    },
  );

/** @param {string} url @param {string} subject @param {string | Buffer<ArrayBuffer>} body */
export async function publish(url, subject, body, times = 1) {
  const response = await fetch(`${url}/publish?subject=${subject}&times=${times}`, { method: "POST", body });
  assert.equal(response.status, 200, await response.text());
}

/** Opens a WebSocket. @param {string} url @param {import("ws").ClientOptions} [options] */
export async function connect(url, options) {
  const socket = new WebSocket(url, options);
  const messages = on(socket, "message", { close: ["close"] });
  /** The close code. @type {Promise<number>} */
  const closed = new Promise((resolve) => socket.on("close", resolve));
  await once(socket, "open");
  const next = async () => {
    const [data, isBinary] = (await messages.next()).value ?? assert.fail(`closed with ${await closed}`);
    return isBinary ? data : String(data);
  };
  const ask = (/** @type {string | Buffer} */ message) => (socket.send(message), next());
  return { socket, next, ask, closed };
}

/** Waits until a series of a host has a value. @param {string} monitor @param {RegExp} series Its line, with the value. */
export const measured = (monitor, series) =>
  until(String(series), async () =>
    (await (await fetch(`${monitor}/metrics`)).text()).split("\n").some((line) => series.test(line)),
  );

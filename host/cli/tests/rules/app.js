// The actor in JavaScript for the table in tests/it/project/rules.rs.
import * as kv from "@weft/sdk/kv";

const token = process.env.TOKEN;
console.log("the actor starts");
if (process.env.MODE === "fail") throw new Error("a setting is missing");
if (process.env.MODE === "write") await kv.open().set("a", "b");

const ask = (url, { signal }, path) => fetch(url, { signal }).catch(() => console.log(`the client of ${path} has left`));

export default {
  async fetch(request) {
    const [path, text] = [new URL(request.url).pathname, await request.text()];
    if (path === "/later") setTimeout(() => console.log(`fired after ${text}`), Number(text));
    if (path === "/endless") setInterval(() => {}, 10); // weft: disposable
    if (path === "/request") fetch(text).catch(() => {});
    if (path === "/recover") await fetch(text).catch(console.error);
    if (path === "/ask") await ask(text, request, path);
    if (path === "/stream") return new Response(new ReadableStream({ start: () => ask(text, request, path) }));
    return new Response(`${token} ${Math.random()}`);
  },
};

// The Node.js baseline: Hono and `pg`, with ten connections and prepared statements. Usage: node.js PORT URL
import { serve } from "@hono/node-server";
import { Hono } from "hono";
import pg from "pg";
import { ARTICLES, FORTUNES, UPDATE, WORLD, page, random, twentyIds } from "./api/common.js";

const [port, connectionString] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString, max: 10, idleTimeoutMillis: 0 });
/** @type {(text: string, values?: number[]) => Promise<any[]>} */
const query = async (text, values) => (await pool.query({ name: text, text, values })).rows;
/** @param {number} id */
const world = async (id) => (await query(WORLD, [id]))[0];

/** @param {number} id */
async function updated(id) {
  const row = await world(id);
  await query(UPDATE, [(row.randomnumber = random()), id]);
  return row;
}

const app = new Hono();
app.get("/plain", (c) => c.json({ message: "Hello, World!" }));
app.get("/db", async (c) => c.json(await world(random())));
app.get("/fortunes", async (c) => c.html(page(await query(FORTUNES))));
app.get("/rows/:n", async (c) => c.json(await query(ARTICLES, [Number(c.req.param("n"))])));
app.get("/queries", async (c) => c.json(await Promise.all(twentyIds().map(world))));
app.get("/updates", async (c) => c.json(await Promise.all(twentyIds().map(updated))));
app.post("/echo", (c) => new Response(c.req.raw.body));

serve({ fetch: app.fetch, hostname: "127.0.0.1", port: Number(port) });

// The Node.js baseline: Hono and `pg`, with ten connections and prepared statements. Usage: node.js PORT URL
import { serve } from "@hono/node-server";
import { Hono } from "hono";
import pg from "pg";
import { ARTICLES, WORLD, addOtherRoutes, twentyIds } from "./api/common.js";

const [port, connectionString] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString, max: 10, idleTimeoutMillis: 0 });
/** @type {(text: string, values?: number[]) => Promise<any[]>} */
const query = async (text, values) => (await pool.query({ name: text, text, values })).rows;
/** @param {number} id */
const world = async (id) => (await query(WORLD, [id]))[0];

const { GREETING } = process.env;

const app = new Hono();
app.get("/plain", (c) => c.json({ message: GREETING }));
app.post("/orders", async (c) => {
  const { item, count, cents } = await c.req.json();
  return c.json({ item, total: count * cents }, 201);
});
app.get("/worlds/:id", async (c) => c.json(await world(Number(c.req.param("id")))));
app.get("/rows/:count", async (c) => c.json(await query(ARTICLES, [Number(c.req.param("count"))])));
app.get("/queries/:first", async (c) => c.json(await Promise.all(twentyIds(Number(c.req.param("first"))).map(world))));
app.get("/version", (c) => c.text("1"));
addOtherRoutes(app);

serve({ fetch: app.fetch, hostname: "127.0.0.1", port: Number(port) });

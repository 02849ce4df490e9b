// The workloads as a Hono actor.
import * as sql from "@weft/sdk/sql";
import { Hono } from "hono";
import { ARTICLES, FORTUNES, UPDATE, WORLD, page, random, twentyIds } from "./common.js";

const world = () => sql.query(WORLD, [random()])[0];
const worlds = () => sql.batch(twentyIds().map((id) => ({ query: WORLD, params: [id] }))).map((rows) => rows[0]);

const app = new Hono();
app.get("/plain", (c) => c.json({ message: "Hello, World!" }));
app.get("/db", (c) => c.json(world()));
app.get("/fortunes", (c) => c.html(page(sql.query(FORTUNES))));
app.get("/rows/:n", (c) => c.json(sql.query(ARTICLES, [Number(c.req.param("n"))])));
app.get("/queries", (c) => c.json(worlds()));
app.get("/updates", (c) => {
  const rows = worlds();
  sql.batch(rows.map((row) => ({ execute: UPDATE, params: [(row.randomnumber = random()), row.id] })));
  return c.json(rows);
});
app.post("/echo", (c) => new Response(c.req.raw.body));
app.get("/single-queries", (c) => c.json(Array.from({ length: 20 }, world)));
app.get("/single-updates", (c) => {
  const rows = Array.from({ length: 20 }, world);
  for (const row of rows) sql.execute(UPDATE, [(row.randomnumber = random()), row.id]);
  return c.json(rows);
});

export default app;

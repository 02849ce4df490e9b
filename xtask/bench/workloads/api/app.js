// The workloads as a Hono actor. The benchmark edits the two constants.
import * as sql from "@weft/sdk/sql";
import { Hono } from "hono";
import { ARTICLES, WORLD, addOtherRoutes, twentyIds } from "./common.js";

const GREETING = process.env.GREETING;
const HAS_ALL_ROUTES = true;

const app = new Hono();
app.get("/plain", (c) => c.json({ message: GREETING }));

if (HAS_ALL_ROUTES) {
  app.post("/orders", async (c) => {
    const { item, count, cents } = /** @type {{ item: string, count: number, cents: number }} */ (await c.req.json());
    return c.json({ item, total: count * cents }, 201);
  });
  app.get("/worlds/:id", (c) => c.json(sql.query(WORLD, [Number(c.req.param("id"))])[0]));
  app.get("/rows/:count", (c) => c.json(sql.query(ARTICLES, [Number(c.req.param("count"))])));
  app.get("/queries/:first", (c) => {
    const queries = twentyIds(Number(c.req.param("first"))).map((id) => ({ query: WORLD, params: [id] }));
    return c.json(sql.batch(queries).map((rows) => rows[0]));
  });
  app.get("/version", (c) => c.text("1"));
  addOtherRoutes(app);
}

export default app;

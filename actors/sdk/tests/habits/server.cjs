// An Express server with the limiters of Express and Fastify, and with Drizzle.
const { drizzle } = require("@weft/sdk/drizzle/postgres");
const { boolean, customType, integer, jsonb, pgTable, point, text } = require("drizzle-orm/pg-core");
const express = require("express");
const { rateLimit } = require("express-rate-limit");
const session = require("express-session");
const fastify = require("fastify");
const pg = require("pg");
const sessions = require("./stores/sessions.cjs");
const Store = require("./stores/Store.cjs");
const storeFor = require("./stores/storeFor.cjs");
const values = require("./values.cjs");

const greeting = process.env.GREETING ?? "none";
const items = pgTable("items", {
  flags: boolean().array(),
  tags: text().array(),
  grid: integer().array().array(),
  documents: jsonb().array(),
  digits: jsonb(),
  settings: customType({ dataType: () => "jsonb" })(),
  at: point(),
});

const app = express();
app.get("/express", rateLimit({ limit: 2, store: storeFor("login") }), (_, response) => response.send(greeting));
const failures = rateLimit({ limit: 2, skipSuccessfulRequests: true, store: storeFor("failures") });
app.get("/status/:status", failures, (request, response) => response.sendStatus(Number(request.params.status)));
app.post("/sql", express.text({ limit: "4mb" }), async (request, response) => {
  const answer = new pg.Pool().query(request.body).then(({ rowCount }) => rowCount);
  response.json(await answer.catch((error) => error.message));
});
app.get("/fastify", async (request, response) => {
  const inner = fastify();
  await inner.register(require("@fastify/rate-limit"), { max: 2, store: Store });
  inner.get("/fastify", () => greeting);
  await inner.ready();
  inner.routing(request, response);
});
const store = Object.assign(new session.Store(), sessions);
app.get(
  "/visits",
  session({ secret: "only-a-test", resave: false, saveUninitialized: false, store }),
  (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)),
);
app.get("/ssl", async (_, response) => {
  const ask = async () => new pg.Pool({ ssl: true }).query("SELECT 1");
  response.send(await ask().catch((error) => error.message));
});
app.get("/values", async (_, response) => response.json(await values(undefined)));
app.get("/locale", (_, response) => response.json([new Date(0).toLocaleString(), (1234.5675).toLocaleString()]));
app.post("/items", express.json(), async (request, response) => {
  response.json(await drizzle().insert(items).values(request.body).returning());
});
app.listen(3000).requestTimeout = 5000;

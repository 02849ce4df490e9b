// Compares the rows of the bundled Drizzle with those of the published Drizzle. `npm run check` runs this file.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { build } from "esbuild";
import { withFastRows } from "../js/tools/drizzle.js";

const QUERIES = `
  import { eq, sql } from "drizzle-orm";
  import { integer, sqliteTable } from "drizzle-orm/sqlite-core";
  import { drizzle } from "drizzle-orm/sqlite-proxy";
  // The rows have every combination of nulls in four columns.
  const rows = Array.from({ length: 16 }, (_, bits) => [0, 1, 2, 3].map((at) => (bits >> at) & 1 ? at : null));
  const db = drizzle(async () => ({ rows }));
  const [a, b] = ["a", "b"].map((name) => sqliteTable(name, { id: integer(), at: integer({ mode: "timestamp" }) }));
  const text = sql.raw("1").mapWith(String);
  const inner = db.select().from(b).as("inner");
  export default await Promise.all([b, inner].flatMap((b) => [
    undefined,
    { id: a.id, text, at: b.at },
    { one: { id: a.id, at: b.at }, other: { text, at: b.at } },
    { one: { deep: { id: b.id } }, at: a.at },
    { named: text.as("named"), b: { id: b.id } },
  ].flatMap((fields) => ["innerJoin", "leftJoin", "rightJoin", "fullJoin"].map((join) =>
    db.select(fields).from(a)[join](b, eq(a.id, b.id))))));`;

async function results(change) {
  const setup = (esbuild) =>
    esbuild.onLoad({ filter: /drizzle-orm\/utils\.js$/ }, ({ path }) => ({
      contents: change(readFileSync(path, "utf8")),
    }));
  const {
    outputFiles: [{ text }],
  } = await build({
    stdin: { contents: QUERIES, resolveDir: process.cwd() },
    bundle: true,
    format: "esm",
    write: false,
    plugins: [{ name: "change", setup }],
  });
  assert.equal(
    text.includes("rowMapper"),
    change === withFastRows,
    "tools/drizzle.js must know this version of Drizzle",
  );
  return (await import(`data:text/javascript,${encodeURIComponent(text)}`)).default;
}

assert.deepEqual(await results(withFastRows), await results(String));

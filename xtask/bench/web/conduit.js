// Usage: `node conduit.js PROJECT DATABASE_URL PORT`. Serves the unchanged sources of Conduit on Node, with Drizzle's
// driver for `pg`. The article list uses only the database, so the other modules of the SDK are left empty.
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { serve } from "@hono/node-server";
import pg from "pg";

const [, , project, url, port] = process.argv;
const DRIVER = `import { drizzle as over } from "drizzle-orm/node-postgres";
  export const drizzle = (config) => over(${JSON.stringify(url)}, config);`;
/** A hundred articles by ten authors, each with two tags and three favorites. */
const ARTICLES = `
  INSERT INTO users (email, username, password_hash, bio) SELECT n, 'user' || n, '', 'I weave.' FROM generate_series(1, 10) n;
  INSERT INTO articles (slug, title, description, body, author_id, created_at, updated_at)
    SELECT 'article-' || n, 'Article ' || n, repeat('word ', 20), repeat('word ', 500), n % 10 + 1, at, at
    FROM generate_series(1, 100) n, (VALUES ('2026-01-01T00:00:00.000Z')) times (at);
  INSERT INTO tags SELECT id, 'tag' || (id + n) % 7 FROM articles, generate_series(1, 2) n;
  INSERT INTO favorites SELECT id, n FROM articles, generate_series(1, 3) n;
  ANALYZE`;

const database = new pg.Pool({ connectionString: url });
if (!(await database.query("SELECT 1 FROM articles")).rowCount) await database.query(ARTICLES);
await database.end();

const replaceSdk = (build) => {
  build.onResolve({ filter: /^(@weft|app:)/ }, ({ path }) => ({ path, namespace: "sdk" }));
  build.onLoad({ filter: /./, namespace: "sdk" }, ({ path }) => ({
    contents: path.includes("drizzle") ? DRIVER : "module.exports = { open() {} };",
    resolveDir: project,
  }));
};
const { outputFiles } = await createRequire(`${project}/.weft-sdk/js/`)("esbuild").build({
  entryPoints: [`${project}/api/app.ts`],
  bundle: true,
  format: "esm",
  conditions: ["postgres"],
  external: ["pg"],
  plugins: [{ name: "sdk", setup: replaceSdk }],
  write: false,
});
const bundle = fileURLToPath(new URL("node_modules/.conduit.mjs", import.meta.url));
writeFileSync(bundle, outputFiles[0].text);
const { default: app } = await import(bundle);
// The benchmark waits until `/plain` answers.
serve({
  fetch: (request) => (request.url.endsWith("/plain") ? new Response("") : app.fetch(request)),
  port,
  hostname: "127.0.0.1",
});

// Runs the substitutes for pg and psycopg against one table of cases. `npm run check` runs this file.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const LOCAL = "SET LOCAL lock_timeout = 5";
const UTC = "SET LOCAL TIME ZONE 'UTC'";
const ZONE = "SET LOCAL TIME ZONE 'Asia/Tokyo'";

/** Expects that a statement runs, or is refused, alone and in a transaction. */
const alone = (sql, runs) => [[sql], runs ? [sql] : ["refused"]];
const within = (sql, runs) => [
  ["BEGIN", sql, "ROLLBACK"],
  ["begin", runs ? sql : "refused", "rollback"],
];

// Each case has the queries of a client, and what the link gets. Calls are in lower case, and so are the client's errors.
const CASES = [
  ...[
    ["CREATE TEMP TABLE t (n int)", false, false],
    ["create /* first */ local temporary table t (n int)", false, false],
    ["CREATE TEMP TABLE t (n int) ON COMMIT DROP", false, true],
    ["CREATE TABLE temp (n int)", true, true],
    ["INSERT INTO temp VALUES (1)", true, true],
    ["SELECT n INTO temp FROM t", true, true],
    ["SELECT 'INTO TEMP t; COMMIT'", true, true],
    ["SELECT n INTO TEMP copy FROM t", false, true],
    ["CREATE OR REPLACE TEMP VIEW v AS SELECT 1", false, true],
    ["CREATE TABLE pg_temp.t (n int)", false, true],
  ].flatMap(([sql, runsAlone, runsWithin]) => [alone(sql, runsAlone), within(sql, runsWithin)]),
  [
    ["BEGIN", "SELECT n INTO TEMP hiding FROM t", "SELECT 1", "ROLLBACK"],
    ["begin", "SELECT n INTO TEMP hiding FROM t", "refused", "25p02", "rollback"],
  ],
  [["CREATE TABLE pg_temp.hiding (); SELECT 1"], ["begin", "CREATE TABLE pg_temp.hiding ()", "rollback", "refused"]],

  ...[
    "SET NAMES 'utf8'",
    "SET client_encoding TO UNICODE",
    "SET extra_float_digits = 3",
    "SET standard_conforming_strings=on",
    "SET client_min_messages TO warning",
    "SET TIME ZONE 'UTC'",
    "SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE",
    "RESET lock_timeout",
  ].map((sql) => [[sql, "SELECT 1"], ["SELECT 1"]]),
  alone("SET search_path = other", true),
  alone("SET extra_float_digits = 0", true),

  [["SELECT 1; SELECT $$;$$"], ["begin", "SELECT 1", "SELECT $$;$$", "commit"]],
  [["SELECT 1; SELECT fail"], ["begin", "SELECT 1", "SELECT fail", "rollback", "refused"]],
  [
    ["start transaction isolation level serializable, read only", "END"],
    ["begin", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE READ ONLY", "commit"],
  ],
  [
    ["BEGIN", "SELECT fail", "SELECT 1", "ABORT"],
    ["begin", "SELECT fail", "refused", "25p02", "rollback"],
  ],
  [
    ["BEGIN", "SAVEPOINT a", "SELECT fail", "ROLLBACK TO a", "COMMIT"],
    ["begin", "SAVEPOINT a", "SELECT fail", "refused", "ROLLBACK TO a", "commit"],
  ],
  [["SAVEPOINT a"], ["25p01"]],
  [[LOCAL], ["begin", LOCAL, "commit"]],
  [
    ["SET lock_timeout = 5", "SELECT 1"],
    ["begin", LOCAL, "commit", "begin", LOCAL, "SELECT 1", "commit"],
  ],
  [
    ["SET TIME ZONE 'Asia/Tokyo'", "SELECT 1"],
    ["begin", ZONE, "commit", "begin", ZONE, "SELECT 1", "commit"],
  ],
  // The link's database has another zone after this query.
  [
    ["SELECT 'in Japan'", "SET TIME ZONE 'UTC'", "SELECT 1"],
    ["SELECT 'in Japan'", "begin", UTC, "commit", "begin", UTC, "SELECT 1", "commit"],
  ],
  [
    ["BEGIN", "SET lock_timeout TO 5", "ROLLBACK", "SELECT 1"],
    ["begin", LOCAL, "rollback", "SELECT 1"],
  ],
  [
    ["BEGIN; SAVEPOINT a; SET lock_timeout = 5; ROLLBACK TO a; COMMIT", "SELECT 1"],
    ["begin", "SAVEPOINT a", LOCAL, "ROLLBACK TO a", "commit", "SELECT 1"],
  ],
  [
    ["SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", "SELECT 1"],
    ["begin", "SET TRANSACTION READ ONLY", "SELECT 1", "commit"],
  ],
];

const JAVASCRIPT = `
  import { Session } from "./js/pg/session.ts";
  import { statementsOf } from "./js/src/sql/statements.ts";

  export default async function (queries) {
    const calls = [];
    const execute = (sql) => {
      calls.push(sql);
      if (sql.includes("fail")) throw new Error();
      return { columns: [], rows: [] };
    };
    const call = (name) => () => (calls.push(name), link);
    const zone = calls => calls.includes("SELECT 'in Japan'") ? "Asia/Tokyo" : "Etc/UTC";
    const table = (sql) => ({ rows: sql === "SHOW TimeZone" ? [[zone(calls)]] : calls.at(-1).includes("hiding") ? [["hiding"]] : [] });
    const link = { execute, table, tableAsync: execute, begin: call("begin"), commit: call("commit"), rollback: call("rollback") };

    const session = new Session(() => ({ database: link, login: {} }), {});
    for (const query of queries)
      await session.runAll(statementsOf(query, "postgres"), []).catch((error) => calls.push(error.code?.toLowerCase() ?? "refused"));
    return calls;
  }`;

const PYTHON = `
import json, sys
from unittest import mock

sys.path.insert(0, "python")
for name in ("componentize_py_types", "wit_world", "wit_world.imports", "weft_sdk.config", "weft_sdk.links", "weft_sdk.sql"):
    sys.modules[name] = mock.MagicMock()
from weft_sdk import _postgres_session, _postgres_statements

class Link:
    def execute(self, sql, params):
        calls.append(sql)
        if "fail" in sql:
            raise RuntimeError
        return {"columns": [], "rows": []}
    def table(self, sql): return mock.Mock(rows=[["hiding"]] * ("hiding" in calls[-1]))
    def query(self, sql): return [{"TimeZone": "Asia/Tokyo" if "SELECT 'in Japan'" in calls else "Etc/UTC"}]
    def _run(self, action): return action(self)
    def transaction(self): return calls.append("begin") or self
    def commit(self): calls.append("commit")
    def rollback(self): calls.append("rollback")

_postgres_session.sql.open = lambda _: Link()
_postgres_session.sql._rows_of = lambda link, sql, params, as_dicts: link.execute(sql, params)
for queries, _ in json.load(sys.stdin):
    calls, session = [], _postgres_session.Session({}, None)
    for query in queries:
        try:
            session.run_all(_postgres_statements.split(query), [])
        except Exception as error:
            code = getattr(error, "sqlstate", None) or ""
            calls.append(code.lower() if code.startswith("25") else "refused")
    print(json.dumps(calls))`;

/** Replaces the runtime, which needs a host. */
const withoutRuntime = {
  name: "without-runtime",
  setup: (esbuild) =>
    esbuild.onLoad({ filter: /js\/runtime\// }, () => ({
      contents: "export const hooks = {}, whenQuiet = async () => {};",
    })),
};

const folder = fileURLToPath(new URL("..", import.meta.url));
const stdin = { contents: JAVASCRIPT, resolveDir: folder };
const { outputFiles } = await build({ stdin, bundle: true, format: "esm", write: false, plugins: [withoutRuntime] });
const { default: inJavaScript } = await import(`data:text/javascript,${encodeURIComponent(outputFiles[0].text)}`);

const options = { cwd: folder, input: JSON.stringify(CASES), encoding: "utf8" };
const inPython = execFileSync("python3", ["-B", "-c", PYTHON], options).trim().split("\n");

for (const [at, [queries, expected]] of CASES.entries()) {
  const actual = { pg: await inJavaScript(queries), psycopg: JSON.parse(inPython[at]) };
  // The substitutes write the modes of a transaction with and without commas, which means the same.
  const plain = JSON.parse(JSON.stringify(actual).replaceAll(" , ", " "));
  assert.deepEqual({ queries, ...plain }, { queries, pg: expected, psycopg: expected });
}

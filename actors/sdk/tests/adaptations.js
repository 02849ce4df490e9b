// Tests the warnings about patches that do not match, the formats that replace the polyfills of Intl, and the files of a build. `npm run check` runs this file.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { runInNewContext } from "node:vm";
import { build } from "esbuild";
import { needsIntl } from "../js/tools/intl.js";
import { PATCHES, checkPatchedFiles, patched } from "../js/tools/patches.js";

test("a patch that does not match names its package once, unless it only saves time", (context) => {
  using project = mkdtempDisposableSync(`${tmpdir()}/adaptations-`);
  /** Installs a package without code, and returns the path of one of its files. */
  function fileOf(name, version, file) {
    mkdirSync(`${project.path}/node_modules/${name}`, { recursive: true });
    writeFileSync(`${project.path}/node_modules/${name}/package.json`, JSON.stringify({ version }));
    return `${project.path}/node_modules/${name}/${file}`;
  }

  const { mock } = context.mock.method(console, "error", () => {});
  const apply = (path, text) =>
    patched(
      PATCHES.find(({ file }) => file.test(path)),
      path,
      text,
    );

  apply(fileOf("pg-pool", "3.0.0", "index.js"), "this.options.allowExitOnIdle || false");
  apply(fileOf("drizzle-orm", "9.0.0", "utils.js"), "other code");
  checkPatchedFiles([fileOf("express", "5.0.0", "index.js"), fileOf("router", "2.0.0", "lib/layer.js")]);
  const dispatch = "const matchResult = this.router.match(method, path);";
  assert.match(apply(fileOf("hono", "5.0.0", "dist/hono-base.js"), dispatch), /noteHono/);
  assert.match(
    apply(fileOf("hono", "4.0.0", "dist/hono-base.js"), `add(mergePath(path, "*"), handler); ${dispatch}`),
    /weftMount.*noteHono/s,
  );
  assert.equal(mock.callCount(), 0);

  apply(fileOf("hono", "9.0.0", "dist/hono-base.js"), "other code");
  checkPatchedFiles([fileOf("@opentelemetry/api", "9.1.0", "build/esm/index.js")]);
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[0].split(",")[0]),
    ["hono 9.0.0", "@opentelemetry/api 9.1.0"].map((id) => `warning: ${id}: Weft's patch does not match this version`),
  );
});

test("only a locale, an option or another use of Intl needs its polyfills", () => {
  assert.ok(!needsIntl("date.toLocaleTimeString(); Intl.DateTimeFormat().resolvedOptions().timeZone;"));
  const guarded = ["Intl?.NumberFormat", '"NumberFormat" in Intl'];
  for (const use of [
    ...guarded,
    "n.toLocaleString(a)",
    "new Intl.PluralRules()",
    "const { A } = Intl;",
    'd["toLocaleString"]',
  ])
    assert.ok(needsIntl(`date.toLocaleString(); ${use}`), use);
});

test("the formats without a locale are those of en-US", async () => {
  const entryPoints = [fileURLToPath(new URL("../js/polyfills/default-locale.ts", import.meta.url))];
  const { outputFiles } = await build({ entryPoints, bundle: true, write: false });
  const own = (code) => runInNewContext(`globalThis.$weft = {}; ${outputFiles[0].text}; ${code}`);

  for (const number of [
    "0",
    "-0",
    "1.0005",
    "999.9996",
    "-0.0001",
    "1e-7",
    "1234567.25",
    "1e21",
    "NaN",
    "-Infinity",
    "-1234n",
  ])
    assert.equal(own(`(${number}).toLocaleString()`), runInNewContext(`(${number}).toLocaleString("en-US")`));

  for (const time of [0, 1e12, 1_700_049_599_000, -5e13, -1e14, 8e15, NaN]) {
    for (const method of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]) {
      const expected = new Date(time)[method]("en-US", { timeZone: "UTC" });
      assert.equal(own(`new Date(${time}).${method}()`), expected);
    }
  }
  assert.throws(() => own("(1).toLocaleString('de')"), /has included no locales/);
});

test("localeCompare gives the order of Node.js, or throws", async () => {
  const entryPoints = [fileURLToPath(new URL("../js/polyfills/collation.ts", import.meta.url))];
  const { outputFiles } = await build({ entryPoints, bundle: true, write: false });
  const own = runInNewContext(
    `globalThis.$weft = {}; ${outputFiles[0].text}; (a, ...rest) => a.localeCompare(...rest)`,
  );

  const signs = Array.from({ length: 0x180 }, (_, point) => String.fromCodePoint(point));
  const words = [...signs, ..."aAáÁäb -".split("").flatMap((first) => [..."aAáÄeéz1"].map((next) => first + next)), ""];
  let compared = 0;
  for (const one of words) {
    for (const other of words) {
      try {
        assert.equal(own(one, other), one.localeCompare(other, "en"), `${one} ${other}`);
        compared++;
      } catch (error) {
        if (error.name !== "RangeError" || /^[ -~]*$/.test(one + other)) throw error;
      }
    }
  }
  assert.ok(compared > 100_000, `${compared}`);
  assert.equal(own("adam 😀", "Zoë"), -1);
  assert.throws(() => own("a", "b", "sv"), /only English/);
  assert.throws(() => own("a", "b", undefined, { numeric: true }), /only English/);
});

test("a build in Python leaves out the data that git ignores", () => {
  using root = mkdtempDisposableSync(`${tmpdir()}/adaptations-`);
  const files = {
    ".git/HEAD": "",
    ".gitignore": "credentials.json\n",
    "shop/.gitignore": "\ufeffinstance/\r\n*_pb2.py\r\n*.csv\r\n!prices.csv\r\n",
    ...Object.fromEntries(
      "main.py a_pb2.py credentials.json instance/key ü.csv prices.csv".split(" ").map((name) => [`shop/${name}`, ""]),
    ),
  };
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(`${root.path}/${name}`), { recursive: true });
    writeFileSync(`${root.path}/${name}`, text);
  }

  const script = "from weft_build import layout; print(*layout.of_existing('web', 'main').files)";
  const env = { ...process.env, PYTHONPATH: fileURLToPath(new URL("../python", import.meta.url)) };
  const packed = execFileSync("python3", ["-Bc", script], { cwd: `${root.path}/shop`, env, stdio: "pipe" });
  assert.equal(`${packed}`, "web/a_pb2.py web/main.py web/prices.csv\n");
});

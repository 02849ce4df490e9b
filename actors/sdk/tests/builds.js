// Runs in a new project. Tests what the build does with top-level code, and with the project's package manager.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { test } from "node:test";

const KEY = "a value that only the host knows";
const MANIFEST = `
apiVersion: weft/v1
name: builds
actors:
  api:
    component: build/api.wasm
    build: node .weft-sdk/js/build.js api
    env: { COLOR: "\${secret:key}" }
    secrets: { key: secret:key }
routes: [{ actor: api }]
`;

function write(files) {
  for (const [file, content] of Object.entries(files)) {
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, typeof content === "string" ? content : JSON.stringify(content));
  }
}

function run(command, status = 0) {
  const env = { ...process.env, KEY, CI: "", PATH: `${resolve(".tools/node_modules/.bin")}:${process.env.PATH}` };
  const done = spawnSync("sh", ["-ec", `exec 2>&1; ${command}`], { env, encoding: "utf8" });
  assert.equal(done.status, status, done.stdout);
  return done.stdout;
}

const withCode = (code) =>
  write({
    "app.yaml": MANIFEST,
    "api/app.js": `${code}\nexport default { fetch: async () => Response.json(await answer) };`,
  });
const ASK = `weft test -- sh -c 'curl -s "$WEFT_URL"'`;

/** Each piece of code with its answer, and with the lines of the read and of the first statement of the start-up. */
const READS = {
  "a variable": ["const first = 1;\nconst answer = [first, process.env.COLOR];", [1, KEY], 2, 2],
  "all variables": ["const answer = { ...process.env }.COLOR;", KEY, 1, 1],
  "a secret": ["import { get } from '@weft/sdk/secrets';\nawait 1;\nconst answer = get('key');", KEY, 3, 3],
  "a variable in a pending promise": ["const answer = Promise.resolve().then(() =>\nprocess.env.COLOR);", KEY, 2, 1],
  "a variable before an earlier job": [
    "const answer = [];\n(async () => answer.push(await 1))();\nanswer.push(process.env.COLOR);",
    [KEY, 1],
    3,
    2,
  ],
};
for (const [name, [code, answer, read, start]] of Object.entries(READS)) {
  test(`top-level code reads ${name}`, () => {
    withCode(code);
    const output = run(ASK);
    assert.match(output, new RegExp(`api/app.js:${read}: top-level code reads .* from api/app.js:${start} on`));
    assert.ok(output.includes(JSON.stringify(answer)), output);
    assert.ok(!readFileSync("build/api.wasm").includes(KEY));
  });
}

test("a variable that only the deploy names is not missed silently", () => {
  withCode("const answer = process.env.LATE ?? 'missed';");
  assert.match(run("weft build"), /api\/app.js:1: LATE is undefined/);
  const named = MANIFEST.replace("COLOR", "LATE");
  write({ "app.yaml": named.replace(/ +build: .*\n/, "") });
  assert.match(run(`! ${ASK}`), /built without the variable LATE, .* api\/app.js:1/);
  write({ "app.yaml": named });
  assert.ok(run(ASK).includes(KEY));
});

test("a copy of all variables does not miss a variable silently", () => {
  write({ "app.yaml": MANIFEST.replace(/ +env: .*\n/, "") });
  writeFileSync("api/app.js", "const all = { ...process.env }; export default { fetch: () => Response.json(all) };");
  run("weft build");
  write({ "app.yaml": MANIFEST.replace(/ +build: .*\n/, "") });
  assert.match(run(`! ${ASK}`), /built without the variable COLOR/);
});

test("a Worker with a listener finds its bindings as globals, and gets the client's address", () => {
  write({
    "app.yaml": MANIFEST.replace("build.js api", "$& --worker --main listener.cjs"),
    "listener.cjs":
      "addEventListener('fetch', (event) => event.respondWith(new Response(COLOR + event.request.headers.get('cf-connecting-ip'))));",
  });
  assert.ok(run(ASK).includes(`${KEY}127.0.0.1`));
});

const FAILURES = {
  "const answer = crypto.randomUUID();": /secure random/,
  "const answer = process.env.COLOR + crypto.randomUUID();": /secure random/,
  "const answer = Promise.resolve().then(() => crypto.randomUUID());": /secure random/,
  "const answer = Math.random();": /Math.random/,
  "let answer = 0; globalThis.count = () => answer++;": /`answer` is changed/,
  "const answer = setInterval(() => {}, 1000).unref();": /use the manifest's `schedules`/,
  "const every = setInterval; const answer = every(() => {}, 1000);": /use the manifest's `schedules`/,
  "const answer = await new Promise((resolve) => setTimeout(resolve, 50));": /timers with a delay/,
  "let answer; try { process.exit(1); } catch {}": /process.exit/,
};
for (const [code, message] of Object.entries(FAILURES)) {
  test(`the build fails on ${code}`, () => {
    withCode(code);
    assert.match(run("weft build", 1), new RegExp(`api/app.js:1: .*${message.source}`));
  });
}

for (const [manager, tool, range, lock] of [
  ["npm", "", "*", "package-lock.json"],
  ["pnpm", "pnpm@9.15.9", "workspace:*", "pnpm-lock.yaml"],
  ["yarn", "yarn@1.22.22", "*", "yarn.lock"],
]) {
  test(`${manager} installs its workspace, and only once`, () => {
    if (tool) run(`npm install --prefix .tools --ignore-scripts --no-audit ${tool}`);
    const root = `.with-${manager}`;
    write({
      [`${root}/package.json`]: { private: true, workspaces: ["shop", "shared"], packageManager: tool || undefined },
      ...(manager === "pnpm" && { [`${root}/pnpm-workspace.yaml`]: "packages: [shop, shared]" }),
      [`${root}/shared/package.json`]: { name: "@example/shared", version: "1.0.0", type: "module" },
      [`${root}/shared/index.js`]: "export { get } from '@weft/sdk/secrets';",
      [`${root}/shop/package.json`]: {
        name: "shop",
        version: "1.0.0",
        dependencies: { "@example/shared": range, ms: "2.1.3" },
      },
      [`${root}/shop/api/app.js`]: "import 'ms'; import { get } from '@example/shared'; export default { fetch: get };",
      [`${root}/shop/app.yaml`]: MANIFEST,
    });
    assert.match(
      run(`cp -r build wit ${root}/shop; cd ${root}/shop; weft build`),
      new RegExp(`package.json with ${manager}`),
    );
    assert.deepEqual([`${root}/${lock}`, `${root}/shop/package-lock.json`].map(existsSync), [true, false]);
    assert.doesNotMatch(run(`cd ${root}/shop; weft build --force`), /installing/);
  });
}

// This test comes last, because its world makes the build prepare another engine.
test("an actor needs no link for an interface that only another actor imports", () => {
  withCode("const answer = 'no links';");
  run("weft build");
  // The SDK's interfaces import these, because they use their types.
  const folder = ".weft-sdk/js/wit/deps";
  const texts = readdirSync(folder).map((file) => readFileSync(`${folder}/${file}`, "utf8"));
  const used = new Set(texts.flatMap((text) => text.match(/(?<=use )(?!wasi:(io|clocks)\/)\S+@\S+(?=\.\{)/g) ?? []));
  assert.ok(used.has("wasi:keyvalue/store@0.2.0-draft") && used.has("weft:sql/database@0.1.0"), [...used].join());
  const imports = [...used].map((name) => `import ${name};`).join(" ");
  write({ "wit/other.wit": `world other-actor { ${imports} }` });
  assert.ok(run(ASK).includes('"no links"'));
});

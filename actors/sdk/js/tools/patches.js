// Adapts a few packages to an actor, and warns when a new version of a package no longer has the code that a patch changes.
import { withFastRows } from "./drizzle.js";
import { SDK, readJson, warn } from "./project.js";

/** @typedef {(text: string) => string} Edit */

/**
 * @typedef {object} Patch
 * @property {RegExp} file
 * @property {Edit[]} edits Each of them returns its argument if it does not match.
 * @property {string} [loss] What happens without the patch. A patch that only saves time has no loss.
 * @property {RegExp} [loadedBy] A bundle with this file needs the patch, even if the package has renamed `file`.
 */

/** @type {(from: string | RegExp, to: string) => Edit} */
const replacing = (from, to) => (text) => text.replace(from, to);

/**
 * Replaces `from` in the text of a module with `to`, which uses the export `name` of the SDK's `file`. No line moves.
 * @type {(from: RegExp, to: string, name: string, file: string) => Edit}
 */
const using = (from, to, name, file) => (text) => {
  if (!from.test(text)) return text;

  const path = JSON.stringify(SDK + file);
  const isModule = /^(import|export) /m.test(text);
  const replacement = to.replaceAll("NAME", () => (isModule ? "weftOwn" : `require(${path}).${name}`));
  return text.replace(from, replacement) + (isModule ? `\nimport { ${name} as weftOwn } from ${path};` : "");
};

/**
 * Replaces a default of the API for an app that registers no provider.
 * @type {(file: string, edit: Edit) => Patch}
 */
const ofOtel = (file, edit) => ({
  file: new RegExp(`node_modules/@opentelemetry/api/.*/${file}\\.[cm]?js$`),
  edits: [edit],
  loss: "the app's spans or metrics do not reach the host",
  loadedBy: /node_modules\/@opentelemetry\/api\/build\/\w+\/index\.[cm]?js$/,
});

const WITHOUT_ROUTES = "traces and metrics do not name the app's routes";

const AS_MOUNT = "Object.assign($&, { weftMount: true })";

/** @type {Edit} */
function withHonoRoutes(text) {
  const match = /const matchResult = this\.router\.match\(method, path\);/;
  if (!match.test(text)) return text;

  // Hono 5 has no method `mount`, so this part need not match.
  const marked = text.replace(/(?<=mergePath\)?\(path, "\*"\), )handler(?=\))/, AS_MOUNT);
  return using(match, "$& NAME(matchResult, path);", "noteHono", "runtime/routes.ts")(marked);
}

/** @type {Edit} */
const withOwnConnection = (text) =>
  /\bmodule\.exports = Connection\b/.test(text)
    ? `const { connectionClass } = require(${JSON.stringify(`${SDK}pg/connection.ts`)});
      module.exports = connectionClass(require("pg-protocol").DatabaseError);`
    : text;

/** @type {Patch[]} */
export const PATCHES = [
  ofOtel("trace/ProxyTracer", using(/new [\w.]*NoopTracer\(\)/, "NAME", "tracer", "otel/tracer.ts")),
  ofOtel("api/context", using(/new [\w.]*NoopContextManager\(\)/, "NAME", "manager", "otel/context.ts")),
  ofOtel("metrics/NoopMeterProvider", using(/new NoopMeterProvider\(\)/, "NAME", "provider", "otel/meter.ts")),
  {
    file: /node_modules\/hono\/dist\/(cjs\/)?hono-base\.js$/,
    edits: [withHonoRoutes],
    loss: WITHOUT_ROUTES,
    loadedBy: /node_modules\/hono\/dist\/(cjs\/)?index\.js$/,
  },
  {
    file: /node_modules\/hono\/dist\/(cjs\/)?middleware\/mount\/index\.js$/,
    edits: [replacing(/(?<=return )async \(c, next\) => \{[^]*?await next\(\);\s*\}/, AS_MOUNT)],
    loss: "traces and metrics do not name the routes of a mounted app",
  },
  {
    file: /node_modules\/(express\/lib\/router|router\/lib)\/layer\.js$/,
    edits: [
      replacing("this.handle = fn", "this.weftPattern = path; $&"),
      using(
        /\.handle(_r|R)equest = function \w+ ?\(req, res, next\) \{/,
        "$& NAME(this, req, next);",
        "noteExpress",
        "runtime/routes.ts",
      ),
    ],
    loss: WITHOUT_ROUTES,
    loadedBy: /node_modules\/express\/index\.js$/,
  },
  { file: /node_modules\/drizzle-orm\/utils\.js$/, edits: [withFastRows] },
  {
    file: /node_modules\/hono\/dist\/(cjs\/)?helper\/adapter\/index\.js$/,
    edits: [replacing("other: () => ({})", "other: () => c.env")],
    loss: "`env(c)` returns no variables",
  },
  {
    file: /node_modules\/pg\/lib\/connection\.js$/,
    edits: [withOwnConnection],
    loss: "pg cannot use the SQL link",
    loadedBy: /node_modules\/pg\/\w+\/index\.[cm]?js$/,
  },
  {
    file: /node_modules\/pg-pool\/index\.js$/,
    edits: [replacing("this.options.allowExitOnIdle || false", "true")],
    loss: "the timer of an idle connection keeps each invocation alive",
    loadedBy: /node_modules\/pg-pool\/.*\.[cm]?js$/,
  },
  {
    // The engine has no `Atomics`, whose functions this package collects and never calls.
    file: /node_modules\/node-inspect-extracted\/dist\/inspect\.js$/,
    edits: [replacing('"Atomics",', "")],
    loss: "node:util fails when it is loaded",
  },
  {
    file: /node_modules\/assert\/build\/internal\/util\/comparisons\.js$/,
    edits: [
      replacing(/function innerDeepEqual\(.*/, "$& if (val1 instanceof URL && val1.href !== val2?.href) return false;"),
    ],
    loss: "all URLs count as equal",
  },
];

/** A build bundles its modules several times. */
const warned = new Set();

/** @type {(patch: Patch, path: string) => void} */
function warnOfMismatch({ loss }, path) {
  const [folder, name] = /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path) ?? [];
  const place = `${name} ${readJson(`${folder}/package.json`).version ?? "of an unknown version"}`;
  if (!loss || warned.has(place + loss)) return;

  warned.add(place + loss);
  warn(place, `Weft's patch does not match this version, so ${loss}: use another version, or upgrade Weft`);
}

/**
 * Returns the text of the file `path` after the edits of `patch`.
 * @type {(patch: Patch, path: string, text: string) => string}
 */
export const patched = (patch, path, text) =>
  patch.edits.reduce((before, edit) => {
    const after = edit(before);
    if (after === before) warnOfMismatch(patch, path);
    return after;
  }, text);

/**
 * Warns about the patches whose files a bundle should contain, but does not.
 * @type {(files: string[]) => void}
 */
export function checkPatchedFiles(files) {
  for (const patch of PATCHES) {
    const loader = files.find((file) => patch.loadedBy?.test(file));
    if (loader && !files.some((file) => patch.file.test(file))) warnOfMismatch(patch, loader);
  }
}

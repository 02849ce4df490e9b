// Resolves the modules of Node to replacements. A member without a replacement throws when it is used.
//
// unenv provides the modules that it implements. Its other modules are mocks that do nothing, which would hide a gap.
import { createRequire, isBuiltin } from "node:module";
import { SDK } from "./project.js";

const OF_UNENV = ["constants", "module", "os", "punycode", "querystring", "tty"];
const OWN =
  `async_hooks buffer console crypto diagnostics_channel dns events fs fs/promises http https net perf_hooks process stream
  stream/consumers stream/web timers timers/promises path url util zlib`.split(/\s+/);

/**
 * The module whose default export is the replacement, and the member of that export, if only a member is meant.
 * @type {Record<string, [string, string?]>}
 */
const REPLACEMENTS = {
  ...Object.fromEntries(OF_UNENV.map((name) => [name, [`unenv/node/${name}`]])),
  ...Object.fromEntries(OWN.map((name) => [name, [`./node/${name}.ts`]])),
  assert: ["assert/build/assert.js"],
  "assert/strict": ["assert/build/assert.js", "strict"],
  "path/posix": ["./node/path.ts"],
  "stream/promises": ["./node/stream.ts", "promises"],
  string_decoder: ["string_decoder/lib/string_decoder.js"],
  "util/types": ["util/support/types.js"],
};

/**
 * The replacements for an actor with a link of wasi:sockets. Other actors must not import that interface.
 * @type {Record<string, [string]>}
 */
const WITH_SOCKETS = { dns: ["./node/net/dns.ts"], net: ["./node/net/connected.ts"], tls: ["./node/net/tls.ts"] };

/** Packages take members of these modules while they load, so each missing member is a stub. Elsewhere they test for members. */
const WITH_STUBS = ["dns", "fs", "fs/promises", "http", "https", "net", "perf_hooks", "tls"];

/** The constants that are the same on every machine. A stub in their place would end up in the app's output. */
const CONSTANTS = /^(http2\.constants|worker_threads\.(isMainThread|parentPort|threadId|workerData))$/;

/** @type {(name: string) => Record<string, unknown>} */
const ofNode = (name) => (/^(punycode|sys)$/.test(name) ? {} : createRequire(import.meta.url)(`node:${name}`));

/**
 * Returns the code of a module whose default export is the replacement, and which exports each name that Node exports.
 * @type {(name: string, hasSockets: boolean) => string}
 */
function moduleOf(name, hasSockets) {
  /** @type {[string?, string?]} */
  const [file, part] = (hasSockets && WITH_SOCKETS[name]) || (REPLACEMENTS[name] ?? []);
  if (OF_UNENV.includes(name)) return `export * from "${file}"; export { default } from "${file}";`;
  const members = Object.keys(ofNode(name)).filter((key) => /^[a-z]\w*$/i.test(key) && key !== "default");
  const constants = members.filter((key) => CONSTANTS.test(`${name}.${key}`)).map((key) => [key, ofNode(name)[key]]);
  const stubs = !file || WITH_STUBS.includes(name) ? members : [];
  return `import { memberOf, withStubs } from "./node/stubs.ts";
    ${file ? `import base from "${file}";` : `const base = ${JSON.stringify(Object.fromEntries(constants))};`}
    const all = /* @__PURE__ */ withStubs("${name}", base${part ? `.${part}` : ""}, ${JSON.stringify(stubs)});
    export default all;
    ${members.map((key) => `const $${key} = /* @__PURE__ */ memberOf("${name}", all, "${key}"); export { $${key} as ${key} };`).join("\n")}`;
}

/** @type {(target: import("./options.js").Target) => import("esbuild").Plugin} */
export const nodeModules = ({ alias, hasSockets, isServer }) => ({
  name: "node-modules",
  setup(esbuild) {
    esbuild.onResolve(
      { filter: /^(node:)?[a-z_0-9]+(\/[a-z0-9]*)?$/ },
      async ({ path, kind, resolveDir, importer, pluginData }) => {
        // `process/` is how readable-stream names the package of that name.
        const name = path.replace(/^node:|\/$/g, "");
        // The SDK's `util` uses the package assert, which needs the package util.
        if (pluginData || path === "util/" || Object.hasOwn(alias, path)) return null;
        // An app may import a module that only a later Node.js has.
        if (!isBuiltin(path.replace(/\/$/, "")))
          return path.startsWith("node:") ? { path: name, namespace: "unknown" } : null;
        if (!isServer && !path.startsWith("node:") && !importer.startsWith(SDK) && name !== "buffer") {
          // A package may map the module to its own file, or to nothing, in the `browser` field.
          const own = await esbuild.resolve(path, { kind, resolveDir, importer, pluginData: true });
          const isNamesake = own.path.includes(`/node_modules/${name}/`) && !path.endsWith("/") && name in REPLACEMENTS;
          if (own.errors.length === 0 && !isNamesake) return null;
        }
        return { path: name, namespace: kind === "require-call" ? "node-require" : "node" };
      },
    );
    esbuild.onLoad({ filter: /^/, namespace: "node" }, ({ path }) => ({
      contents: moduleOf(path, hasSockets),
      resolveDir: SDK,
    }));
    esbuild.onLoad({ filter: /^/, namespace: "node-require" }, ({ path }) => ({
      contents: `import all from "node:${path}"; module.exports = all;`,
    }));
    esbuild.onLoad({ filter: /^/, namespace: "unknown" }, ({ path }) => ({
      contents: `throw Object.assign(new Error("Weft has no module node:${path}"), { code: "ERR_UNKNOWN_BUILTIN_MODULE" }); module.exports = {};`,
    }));
  },
});

/** @type {(name: string, hasSockets?: boolean) => boolean} */
export const isMissing = (name, hasSockets) =>
  !Object.hasOwn({ ...REPLACEMENTS, ...(hasSockets && WITH_SOCKETS) }, name);

/**
 * Returns a module that defines `process.getBuiltinModule`, for the modules that `code` passes to it as literals.
 * @type {(code: string) => string}
 */
export function builtinsModule(code) {
  const named = Array.from(
    code.matchAll(/getBuiltinModule\w*(?:\?\.)?\(["`](?:node:)?([\w/]+)["`]/g),
    ([, name]) => name,
  );
  // A minifier can rename the function in the code with which Cloudflare's tools wrap `process`.
  const names = [...new Set(["process", ...named])].filter((name) => !isMissing(name));
  return `${names.map((name, at) => `import module${at} from "node:${name}";`).join("\n")}
    const modules = new Map([${names.map((name, at) => `["${name}", module${at}]`)}]);
    process.getBuiltinModule = (name) => modules.get(name.replace(/^node:/, ""));`;
}

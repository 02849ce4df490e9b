// Prepares the JavaScript engine for an actor's world, and keeps it in build/.cache.
//
// These are the steps of componentize-js, except for running the top-level code, which initialize.js does. They use
// internals of that package, so its version is pinned.
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { BuildError, SDK, digest, read } from "./project.js";
import { ADAPTERS } from "./timers.js";
import { withMemory, withoutExports } from "./wasm.js";
import { WORLD, additionsIn, worldFiles, writeWorld } from "./world.js";

/** With sockets, the engine's own world adds this unstable function, which hosts do not provide. An adapter replaces it. */
const UNSTABLE = {
  name: "weft_no_network_error_codes",
  text: '(module (func (export "network-error-code") (param i32 i32) unreachable))',
  /** @type {[string, string]} */
  redirection: [
    "wasi:sockets/network@0.2.10\x12network-error-code",
    "weft_no_network_error_codes\x12network-error-code",
  ],
};

/**
 * @typedef {object} Engine
 * @property {Uint8Array} module The core module that runs the top-level code.
 * @property {WebAssembly.Module} [compiled] That module, once a run has compiled it.
 * @property {Uint8Array} component The same module as a component, without its memory.
 * @property {string} bindings The script that implements the imports and exports of the world.
 * @property {import("./signatures.js").Signatures} signatures
 * @property {Record<string, string>} environment The variables from which the engine learns the world.
 */

/**
 * @param {import("./options.js").Target} target
 * @param {import("./world.js").OwnWorld} world
 * @param {string[]} imports The interfaces of the SDK to add to that world.
 * @returns {Promise<Engine>}
 */
export async function engineFor(target, world, imports) {
  const { actor } = target;
  const folder = `build/.cache/${actor}`;
  const files = worldFiles(target, imports);
  const features = ["stdio", "random", "clocks", "http"];
  const own = ["package.json", "tools/engine.js", "tools/timers.js", "tools/wasm.js"].map((file) => read(SDK + file));
  const key = digest(world.text, additionsIn(files), features, own);
  if (read(`${folder}/key`) !== key) {
    console.error(`preparing the engine for the imports and exports of ${actor}; later builds reuse it`);
    rmSync(`${folder}/key`, { force: true });
    const { module, component, ...texts } = await splice(writeWorld(`${folder}/wit`, files), features);
    writeFileSync(`${folder}/module.wasm`, module);
    writeFileSync(`${folder}/component.wasm`, component);
    writeFileSync(`${folder}/engine.json`, JSON.stringify(texts));
    writeFileSync(`${folder}/key`, key);
  }
  return {
    signatures: world.signatures,
    module: readFileSync(`${folder}/module.wasm`),
    component: readFileSync(`${folder}/component.wasm`),
    ...JSON.parse(read(`${folder}/engine.json`)),
  };
}

/**
 * Renames an import, if the module has it. Both names must have the same length.
 * @type {(module: Uint8Array, from: string, to: string) => Uint8Array}
 */
function renamed(module, from, to) {
  const copy = Buffer.from(module);
  if (copy.includes(from)) copy.write(to, copy.indexOf(from));
  return copy;
}

/** @type {(wit: string, features: string[]) => Promise<Omit<Engine, "signatures">>} */
async function splice(wit, features) {
  const lib = new URL("../lib/", import.meta.resolve("@bytecodealliance/componentize-js"));
  const { splicer } = await import(new URL("spidermonkey-embedding-splicer.js", lib).href);
  const { componentNew, metadataAdd, parse, preview1AdapterReactorPath } = await import("@bytecodealliance/jco");
  // The splicer is a Wasm module that can read only the folders which it is given.
  const { _addPreopen } = await import("@bytecodealliance/preview2-shim/filesystem");
  // @ts-expect-error: tsc takes the package's types for browsers, in which the second parameter is not a path.
  _addPreopen(wit, wit);
  try {
    /** @type {Uint8Array} */
    let bare = readFileSync(new URL("starlingmonkey_embedding.wasm", lib));
    for (const { redirection } of ADAPTERS) bare = renamed(bare, redirection[0], redirection[1]);
    const { wasm, jsBindings, exports, imports } = splicer.spliceBindings(bare, features, undefined, wit, WORLD, false);
    // The component starts from the initialized memory, so nothing may initialize it again.
    const initialized = withoutExports(wasm, ["_initialize", "componentize.wizer"]);
    // This step would make `random_get` trap, although the engine's signatures need it. Another name hides it.
    const hidden = renamed(initialized, "random_get", "random-get");
    const stubbed = renamed(splicer.stubWasi(hidden, features, undefined, wit, WORLD), "random-get", "random_get");
    const stable = renamed(stubbed, ...UNSTABLE.redirection);
    const component = await componentNew(stable, [
      ["wasi_snapshot_preview1", readFileSync(preview1AdapterReactorPath())],
      ...(await Promise.all(
        [...ADAPTERS, UNSTABLE].map(
          async ({ name, text }) => /** @type {[string, Uint8Array]} */ ([name, await parse(text)]),
        ),
      )),
    ]);
    const labelled = await metadataAdd(component, [["language", [["JavaScript", ""]]]]);
    return {
      module: wasm,
      component: withMemory(labelled, new ArrayBuffer(0)),
      bindings: jsBindings,
      environment: environmentOf(exports, imports),
    };
  } catch (error) {
    throw new BuildError(
      `componentize-js rejects the actor's world: ${error instanceof Error ? error.message : error}`,
    );
  }
}

/**
 * @param {[string, { params: string[], paramptr: boolean, ret?: string, retptr: boolean, retsize: number }][]} exports
 * @param {[string, string, number][]} imports
 * @returns {Record<string, string>}
 */
function environmentOf(exports, imports) {
  return Object.fromEntries([
    ["DEBUG", ""],
    ["FEATURE_CLOCKS", "1"],
    ["SOURCE_NAME", "app.js"],
    ["EXPORT_CNT", `${exports.length}`],
    ["IMPORT_CNT", `${imports.length}`],
    ...exports.flatMap(([name, type], at) => [
      [`EXPORT${at}_NAME`, name],
      [`EXPORT${at}_ARGS`, (type.paramptr ? "*" : "") + type.params.join(",")],
      [`EXPORT${at}_RET`, (type.retptr ? "*" : "") + (type.ret ?? "")],
      [`EXPORT${at}_RETSIZE`, `${type.retsize}`],
    ]),
    ...imports.flatMap(([, name, count], at) => [
      [`IMPORT${at}_NAME`, name],
      [`IMPORT${at}_ARGCNT`, `${count}`],
    ]),
  ]);
}

// Extends an actor's WIT world by the interfaces that the SDK imports, and checks TypeScript against that world.
import { spawn, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { BuildError, SDK, digest, read } from "./project.js";
import { signaturesOf } from "./signatures.js";
import { workerWorld } from "./worker.js";

/** @typedef {import("./options.js").Target} Target */

/**
 * The world that the actor's author wrote, without the WIT that it does not use.
 * @typedef {{ text: string, signatures: import("./signatures.js").Signatures }} OwnWorld
 */

export const WORLD = "weft-actor";

/** The interfaces that the SDK's modules import. A build adds them to the actor's world. */
const INTERFACES = [
  "wasi:blobstore/blobstore@0.2.0-draft",
  "wasi:blobstore/types@0.2.0-draft",
  "wasi:cli/environment@0.2.10",
  "wasi:cli/exit@0.2.10",
  "wasi:config/store@0.2.0-rc.1",
  "wasi:filesystem/preopens@0.2.10",
  "wasi:keyvalue/atomics@0.2.0-draft",
  "wasi:keyvalue/store@0.2.0-draft",
  "wasmcloud:bus/lattice@2.0.1",
  "wasmcloud:messaging/consumer@0.2.0",
  "wasmcloud:secrets/reveal@0.1.0-draft",
  "wasmcloud:secrets/store@0.1.0-draft",
  "weft:calls/jobs@0.1.0",
  "weft:keyvalue/expiry@0.1.0",
  "weft:passwords/hashing@0.1.0",
  "weft:sql/database@0.1.0",
  "weft:sql-batch/json-rows@0.1.0",
];

/** The interfaces that runtime/wasi calls. The engine imports them too, but has no bindings for JavaScript. */
const OF_RUNTIME = [
  "wasi:cli/stderr@0.2.10",
  "wasi:clocks/monotonic-clock@0.2.10",
  "wasi:http/outgoing-handler@0.2.10",
];

/** The interfaces that only an actor with `@opentelemetry/api` imports. */
const OF_TELEMETRY = ["wasi:otel/metrics@0.2.0-rc.2", "wasi:otel/tracing@0.2.0-rc.2"];

/** Only an actor that awaits calls imports this interface, because it raises the host's limit on handles. */
const AWAITED = "weft:awaited/awaited-calls@0.1.0";

const SQL_ERRORS = "weft:sql-errors/server-errors@0.1.0";

/** Only an actor that uses these interfaces imports them. Unlike `INTERFACES`, they are never spare imports. */
const ON_DEMAND = [
  "wasi:sockets/instance-network@0.2.10",
  "wasi:sockets/ip-name-lookup@0.2.10",
  "wasi:sockets/tcp-create-socket@0.2.10",
  "wasi:tls/types@0.2.0-draft",
  SQL_ERRORS,
];

/** The export that takes a small request in one call. */
const PACKED_HANDLER = "weft:http/packed-handler@0.1.0";
/** The export that runs the top-level code which the build has left. */
export const RESUME = "weft-resume";

/**
 * Returns the exports that the SDK adds to the actor's world.
 * @type {(target: Target, world: OwnWorld, hasOwnHandler: boolean) => string[]}
 */
export function addedExports({ isPortable }, { signatures }, hasOwnHandler) {
  const isServed = !hasOwnHandler && "wasi:http/incoming-handler@0.2.10" in signatures.exports;
  return isServed && !isPortable ? [RESUME, PACKED_HANDLER] : [RESUME];
}

/**
 * The interfaces that need a link, and that a world imports because another interface uses their types.
 * @type {Record<string, string[]>}
 */
const IMPLIED = {
  "wasi:blobstore/blobstore@0.2.0-draft": ["wasi:blobstore/container@0.2.0-draft"],
  "weft:keyvalue/expiry@0.1.0": ["wasi:keyvalue/store@0.2.0-draft"],
  "weft:sql-batch/json-rows@0.1.0": ["weft:sql-batch/batches@0.1.0", "weft:sql/database@0.1.0"],
};

/** @type {(folder: string) => [string, string][]} */
const witFiles = (folder) =>
  (existsSync(folder) ? readdirSync(folder, { recursive: true, encoding: "utf8" }) : [])
    .filter((file) => file.endsWith(".wit") && statSync(join(folder, file)).isFile())
    .sort()
    .map((file) => [file, read(join(folder, file))]);

/** @type {(actor: string) => boolean} */
const hasOwnWorld = (actor) => witFiles("wit").some(([, text]) => text.includes(`world ${actor}-actor`));

/** @type {(text: string) => string | undefined} */
const packageOf = (text) => text.match(/^\s*package\s+([^\s;{]+)\s*;/m)?.[1];

/**
 * Adds the version to the name of an interface: the only version in the project's WIT, or else the newest that the
 * actor's world names. A new version of an interface thus needs no change of the code that imports it.
 * @param {string} name
 * @param {string} actor
 */
export function withVersion(name, actor) {
  if (name.includes("@")) return name;
  const files = witFiles("wit").map(([file, text]) => [file, text.replace(/\/\/.*|%/g, "")]);
  const packages = files.flatMap(([file, text]) => {
    const [id, version] = packageOf(text)?.split("@") ?? [];
    return name.startsWith(`${id}/`) ? [{ version, isOwn: !file.startsWith("deps") }] : [];
  });
  let versions = [...new Set(packages.map(({ version }) => version))];
  if (versions.length > 1) {
    const world = files.flatMap(([, text]) => text.split(`world ${actor}-actor`).slice(1)).join();
    const words = world.split(/\bworld\s/)[0].split(/[\s;{}]+/);
    const named = packages.filter(({ version, isOwn }) =>
      words.includes(isOwn ? name.split("/")[1] : `${name}@${version}`),
    );
    versions = named.map(({ version }) => version).sort((a, b) => b.localeCompare(a, "en", { numeric: true }));
  }
  return versions[0] ? `${name}@${versions[0]}` : name;
}

/**
 * Declares each interface in the folder `types` again without its version.
 * @param {string} types
 * @param {string} actor
 */
function writeAliases(types, actor) {
  const folder = join(types, "interfaces");
  const aliases = readdirSync(folder).flatMap((file) => {
    const [, full, name] = read(join(folder, file)).match(/^declare module '(([^@']+)@[^']+)'/m) ?? [];
    return name && withVersion(name, actor) === full ? [`declare module '${name}' { export * from '${full}'; }\n`] : [];
  });
  writeFileSync(join(types, "aliases.d.ts"), aliases.join(""));
}

/**
 * Lets callers omit the last parameters of a function if they are options.
 * @type {(types: string, world: OwnWorld) => void}
 */
function markOptionalParameters(types, { signatures }) {
  for (const name of readdirSync(join(types, "interfaces"))) {
    const file = join(types, "interfaces", name);
    const id = read(file).match(/^declare module '([^']+)'/m)?.[1] ?? "";
    const functions = signatures.imports[id] ?? signatures.exports[id] ?? {};

    // A name that is a keyword gets an underscore.
    const marked = read(file).replace(/function _?(\w+)\(.*/g, (line, name) => {
      let required = (functions[name]?.params?.findLastIndex(({ type }) => type.kind !== "option") ?? Infinity) + 1;
      return line.replace(/\w(?=: )/g, (letter) => (required-- > 0 ? letter : `${letter}?`));
    });
    writeFileSync(file, marked);
  }
}

/**
 * Returns the project's WIT files, the SDK's files for packages that the project lacks, and a world that also has
 * the SDK's imports and exports among `imports`.
 * @param {Target} target
 * @param {string[]} imports
 * @returns {[string, string][]}
 */
export function worldFiles(target, imports) {
  const { actor, isForeign, isWorker } = target;
  const hasWorld = hasOwnWorld(actor);
  if (!hasWorld && !isForeign) {
    throw new BuildError(`no file in wit/ defines \`world ${actor}-actor\`: add that world to wit/${actor}.wit`);
  }
  /** @type {[string, string][]} */
  const own = hasWorld
    ? witFiles("wit")
    : [["actor.wit", `package app:actors; world ${actor}-actor { export wasi:http/incoming-handler@0.2.10; }`]];
  const packages = new Set(own.map(([, text]) => packageOf(text)));
  const added = witFiles(join(SDK, "wit/deps")).filter(([, text]) => !packages.has(packageOf(text)));
  const lines = [
    ...OF_RUNTIME,
    ...[...INTERFACES, ...OF_TELEMETRY, ...ON_DEMAND, AWAITED].filter((name) => imports.includes(name)),
  ].map((name) => `import ${name};`);
  if (imports.includes(RESUME)) lines.push(`export ${RESUME}: func();`);
  if (imports.includes(PACKED_HANDLER)) lines.push(`export ${PACKED_HANDLER};`);
  if (isWorker) {
    const ofWorker = workerWorld(target);
    own.push(ofWorker.file);
    lines.push(...ofWorker.lines);
  }
  return [
    ...own,
    ...added.map(([file, text]) => /** @type {[string, string]} */ ([`deps/weft-sdk-${file}`, text])),
    ["weft-sdk.wit", `world ${WORLD} { include ${actor}-actor; ${lines.join(" ")} }`],
  ];
}

/**
 * Returns everything that the result of `worldFiles` adds to the actor's own world.
 * @type {(files: [string, string][]) => unknown}
 */
export const additionsIn = (files) => [
  files.filter(([file]) => ["weft-sdk.wit", "deps/weft-sdk-workers.wit"].includes(file)),
  witFiles(join(SDK, "wit/deps")),
];

/**
 * Resolves the actor's world, unless no WIT file has changed since the last build.
 * @type {(target: Target) => Promise<OwnWorld>}
 */
export async function ownWorld(target) {
  const files = worldFiles(target, []);
  const folder = `build/.cache/${target.actor}`;
  const stamp = `${folder}/world.key`;

  if (read(stamp) !== digest(files)) {
    rmSync(stamp, { force: true });
    writeFileSync(`${folder}/world.wat`, await componentType(writeWorld(`${folder}/own-wit`, files), target.actor));
    writeFileSync(stamp, digest(files));
  }

  const text = read(`${folder}/world.wat`);
  return { text, signatures: signaturesOf(text) };
}

/** @type {(witPath: string, actor: string) => Promise<string>} */
async function componentType(witPath, actor) {
  const { componentEmbed, print } = await import("@bytecodealliance/jco");
  const binary = Buffer.from("\0asm\x01\0\0\0");

  try {
    const module = await componentEmbed({ binary, witPath, world: `${actor}-actor`, features: { tag: "all" } });
    const [section] = WebAssembly.Module.customSections(new WebAssembly.Module(Buffer.from(module)), "component-type");
    return await print(new Uint8Array(section));
  } catch (error) {
    // jco does not name the file and the line.
    const args = ["resolve-world", witPath, `${actor}-actor`];
    const { stderr } = spawnSync(process.env.WEFT_PROGRAM ?? "weft", args, { encoding: "utf8" });
    const reason = stderr?.replace(/^weft: /, "").trim() || Object(error).message;
    throw new BuildError(`the WIT of ${actor} is invalid:\n${reason.replaceAll(witPath, "wit")}`);
  }
}

/**
 * Returns the SDK's interfaces that an actor imports only so that its engine equals that of other actors. A package
 * that the actor's own world uses is left out, because that world may have another version of it.
 * @param {OwnWorld} world
 * @param {string[]} imports The interfaces that the bundle imports.
 */
export function spareImports({ signatures }, imports) {
  const own = Object.keys({ ...signatures.imports, ...signatures.exports });
  const isNamed = (/** @type {string} */ name) => own.some((id) => id.startsWith(`${name.split("/")[0]}/`));
  return INTERFACES.filter((name) => !imports.includes(name) && !isNamed(name));
}

/**
 * Returns `spare`, and the interfaces that a world imports only because `spare` use their types.
 * @param {string[]} spare
 * @param {string[]} imports The interfaces that the bundle imports.
 */
export function unusedImports(spare, imports) {
  const implied = spare.flatMap((name) => IMPLIED[name] ?? []).filter((name) => !imports.includes(name));
  return [...new Set([...spare, ...implied])];
}

/**
 * Replaces the contents of `folder`, and returns its absolute path.
 * @param {string} folder
 * @param {[string, string][]} files
 */
export function writeWorld(folder, files) {
  rmSync(folder, { recursive: true, force: true });
  for (const [file, text] of files) {
    mkdirSync(dirname(join(folder, file)), { recursive: true });
    writeFileSync(join(folder, file), text);
  }
  return resolve(folder);
}

/** @type {(wit: string, types: string, actor: string) => void} */
function generateTypes(wit, types, actor) {
  const jco = fileURLToPath(new URL("jco.js", import.meta.resolve("@bytecodealliance/jco")));
  const args = [jco, "guest-types", wit, "-n", WORLD, "-o", types, "--all-features", "--quiet"];
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  if (status !== 0) {
    const reason = stderr.replaceAll(wit, "wit").replace(/^\s+at .*\n/gm, "");
    throw new BuildError(`the WIT of ${actor} is invalid:\n${reason.trim()}`);
  }
}

/**
 * Writes the declarations of the actor's imports to types/ACTOR, for editors and tsc.
 * @param {Target} target
 * @param {OwnWorld} world
 */
function writeTypes(target, world) {
  const { actor } = target;
  const [files, types] = [worldFiles(target, [...INTERFACES, AWAITED, SQL_ERRORS]), `types/${actor}`];
  if (read(`${types}/.digest`) === digest(files) && existsSync(`${types}/aliases.d.ts`)) return;
  rmSync(types, { recursive: true, force: true });
  const wit = writeWorld(`build/.cache/${actor}/all-wit`, files);
  generateTypes(wit, types, actor);
  writeAliases(types, actor);
  markOptionalParameters(types, world);
  writeFileSync(`${types}/.digest`, digest(files));
}

/**
 * Starts tsc if the actor has a tsconfig.json. The result says whether the types are right.
 * @param {Target} target
 * @param {OwnWorld} world
 * @returns {Promise<boolean>}
 */
export function checkTypes(target, world) {
  const { actor, conditions, isForeign } = target;
  if (isForeign && !hasOwnWorld(actor)) return Promise.resolve(true);
  writeTypes(target, world);
  if (!existsSync(`${actor}/tsconfig.json`)) return Promise.resolve(true);
  const tsc = join(dirname(createRequire(import.meta.url).resolve("typescript/package.json")), "bin/tsc");
  const cache = ["--incremental", "--tsBuildInfoFile", `build/.cache/${actor}/tsbuildinfo`];
  const custom = conditions.flatMap((name) => ["--customConditions", name]);
  const child = spawn(process.execPath, [tsc, "--project", actor, ...cache, ...custom], { stdio: "inherit" });
  return new Promise((resolve) => child.on("close", (code) => resolve(code === 0)));
}

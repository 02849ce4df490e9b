// Reads the command line of the build tool, and what `weft build` says about the actor's manifest.
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { parseArgs } from "node:util";
import { BuildError } from "./project.js";

/** @typedef {ReturnType<typeof targetOf>} Target */

const LIST = /** @type {const} */ ({ type: "string", multiple: true });
const OPTIONS = /** @type {const} */ ({
  condition: LIST,
  portable: { type: "boolean" },
  "start-once": { type: "boolean" },
  main: { type: "string" },
  alias: LIST,
  define: LIST,
  rule: LIST,
  worker: { type: "boolean" },
  assets: { type: "string" },
  bind: LIST,
  consume: LIST,
  cron: LIST,
});

/** @param {string[]} args */
function parsed(args) {
  try {
    return parseArgs({ args, options: OPTIONS, allowPositionals: true });
  } catch (error) {
    const reason = /** @type {Error} */ (error).message.split(". ")[0];
    throw new BuildError(`${reason}. The options are --${Object.keys(OPTIONS).join(", --")}`);
  }
}

/** @type {(option: string, texts?: string[]) => [string, string][]} */
const pairs = (option, texts = []) =>
  texts.map((text) => {
    const at = text.indexOf("=");
    if (at < 1) throw new BuildError(`expected NAME=VALUE after --${option}, but got \`${text}\``);
    return [text.slice(0, at), text.slice(at + 1)];
  });

/** @type {(actor: string, given: string | undefined) => string} */
function mainOf(actor, given) {
  if (given && !existsSync(given))
    throw new BuildError(`${given} is missing: run the project's own build command first`);
  const main =
    given ?? ["ts", "tsx", "js", "jsx", "mjs", "cjs"].map((ending) => `${actor}/app.${ending}`).find(existsSync);
  if (!main) throw new BuildError(`${actor}/app.js or ${actor}/app.ts is missing`);
  return resolve(main);
}

/** @param {string[]} args */
export function targetOf(args) {
  const { values, positionals } = parsed(args);
  const { condition = [], worker = false, assets, bind, consume, cron } = values;
  if (positionals.length !== 1) throw new BuildError("name one actor to build, as in `node .weft-sdk/js/build.js api`");
  if (!/^[\w-]*$/.test(condition.join())) throw new BuildError("a build accepts one `--condition NAME`");
  if (!worker && (assets || bind || consume || cron))
    throw new BuildError("--assets, --bind, --consume and --cron require --worker");
  const settings = JSON.parse(process.env.WEFT_SETTINGS ?? "{}");

  return {
    actor: positionals[0],
    /** The first module. Only a Worker with static assets can do without it. */
    main: assets && !values.main ? undefined : mainOf(positionals[0], values.main),
    /** Whether the project was not made for Weft. It then needs no WIT, and gets no generated files among its sources. */
    isForeign: worker || values.main !== undefined,
    /** Whether the project is a server for Node.js, whose packages get their builds for Node.js. */
    isServer: !worker && values.main !== undefined,
    isPortable: values.portable ?? false,
    startsOnce: values["start-once"] ?? false,
    isWorker: worker,
    conditions: condition,
    alias: Object.fromEntries(pairs("alias", values.alias)),
    define: Object.fromEntries(pairs("define", values.define)),
    rules: pairs("rule", values.rule),
    assets,
    bindings: pairs("bind", bind),
    consumers: pairs("consume", consume),
    crons: cron ?? [],
    /** The `Settings` of runtime/hooks.ts as JSON, unless the build runs without a manifest. */
    settings: process.env.WEFT_SETTINGS,
    hasSockets: Boolean(settings.hasSockets),
    /** The paths of the actor's `files`. */
    files: /** @type {string[]} */ (settings.files ?? []),
  };
}

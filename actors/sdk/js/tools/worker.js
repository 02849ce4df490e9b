// Generates the code and the WIT that connect a Cloudflare Worker to the host. `weft import` writes the options for them.
import { BuildError, SDK } from "./project.js";

/** @typedef {import("./options.js").Target} Target */

/** Each of these kinds of bindings has a module in workers/ that exports the function `bind`. */
const KINDS = ["assets", "d1", "hyperdrive", "kv", "queue", "r2", "service"];
const PACKAGE = "workers:events";

/** @type {(file: string) => string} */
const quoted = (file) => JSON.stringify(SDK + file);

/**
 * Returns the module that fills `env` before the Worker's own code runs.
 * @type {(target: Target) => string}
 */
export function bindingsModule({ bindings, consumers, assets }) {
  const lines = bindings.map(([name, target], at) => {
    const [kind, ...args] = target.split(":");
    if (kind === "json") return `jsonVariables.add(${JSON.stringify(name)});`;
    if (!KINDS.includes(kind))
      throw new BuildError(`the binding ${name} has the unknown kind \`${kind}\`: use json, ${KINDS.join(", ")}`);
    return `import { bind as bind${at} } from ${quoted(`workers/${kind}.ts`)};
      bindings[${JSON.stringify(name)}] = bind${at}(...${JSON.stringify(args)});`;
  });
  if (consumers.length > 0) lines.push(`import { consume } from ${quoted("workers/queue.ts")};`);
  for (const [queue, target] of consumers) lines.push(`consume(...${JSON.stringify([queue, ...target.split(":")])});`);
  if (assets) lines.push(`import { serveAssets } from ${quoted("workers/assets.ts")}; serveAssets(${assets});`);
  return `import { bindings, jsonVariables } from ${quoted("runtime/environment.ts")};
    import ${quoted("workers/globals.ts")};
    import ${quoted("workers/entrypoints.ts")};
    ${lines.join("\n")}`;
}

/** A Worker without a default export registers listeners, and finds its bindings as globals. */
export const EXPOSE_BINDINGS = `import { exposeBindings } from ${quoted("workers/entrypoints.ts")}; exposeBindings();`;

/**
 * Returns the end of the entry module, in which `app` is the Worker's first module.
 * @type {(target: Target) => string}
 */
export const workerExports = ({ crons }) => `
  import { exportsOf } from ${quoted("workers/entrypoints.ts")};
  const { served, ...interfaces } = exportsOf(app, ${JSON.stringify(crons)});
  export const { crons, queue, rpc } = interfaces;`;

/**
 * Returns the WIT package of Workers, and the lines that a Worker adds to its world. The stored jobs of queues depend on these
 * types, so they may change only in compatible ways.
 * @type {(target: Target) => { file: [string, string], lines: string[] }}
 */
export function workerWorld({ bindings, consumers, crons }) {
  const text = `package ${PACKAGE}@0.1.0;
    interface queue {
      record message { queue: string, id: string, sent-ms: f64, earlier-attempts: u32, body: string }
      deliver: func(message: message);
    }
    interface rpc { call: func(entrypoint: string, method: string, arguments: string) -> result<string, string>; }
    interface crons { ${crons.map((_, at) => `cron${at + 1}: func();`).join(" ")} }`;
  const binds = (/** @type {string} */ kind) => bindings.some(([, target]) => target.startsWith(`${kind}:`));
  const items = {
    "export rpc": true,
    "import rpc": binds("service"),
    "export queue": consumers.length > 0,
    "import queue": consumers.length > 0 || binds("queue"),
    "export crons": crons.length > 0,
  };
  const lines = Object.entries(items).flatMap(([item, isUsed]) =>
    isUsed ? `${item.replace(" ", ` ${PACKAGE}/`)}@0.1.0;` : [],
  );
  return { file: ["deps/weft-sdk-workers.wit", text], lines };
}

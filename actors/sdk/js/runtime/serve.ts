// The last step of the top-level code: serves the app's default export, or pauses the code until a host runs the rest.
import { type App, handle, served } from "./handler.ts";
import { hooks } from "./hooks.ts";
import { watchRejections } from "./rejections.ts";
import { startUp, withoutWrites } from "./start-up.ts";
import { type Routed, warm } from "./warm.ts";
import { hasListeners } from "./web/events.ts";

/** The events of a Cloudflare Worker, besides `fetch`. */
const EVENTS = ["email", "queue", "scheduled", "tail"];

/** Warns about each handler and each listener for an event that is not among `delivered`. */
export function warnOfUncalled(handlers: unknown, delivered: string[], reason: string): void {
  for (const name of EVENTS.filter((name) => !delivered.includes(name))) {
    if (typeof Object(handlers)[name] === "function" || hasListeners(globalThis, name))
      console.warn(`warning: nothing calls the handler \`${name}\`, because ${reason}`);
  }
}

/** The engine runs all pending promise jobs before it takes the snapshot, so nothing has to wait for this function. */
async function endTopLevel(app: Routed | undefined): Promise<void> {
  await warm(app);
  watchRejections();
  hooks.hasFinished = true;
}

/** The app's default export, if the build has not reached it. */
let routed: Routed | undefined;

/** Takes the app's first module, and for a Worker also the object that passes requests to that module. */
export function finish(module: { default?: Routed }, worker: App | undefined): void {
  const exported = module.default;
  const app = typeof exported?.fetch === "function" ? exported : undefined;
  served.app = worker ?? app ?? served.app;
  if (!worker)
    warnOfUncalled(exported, [], "the actor is not built as a Worker: `weft import` converts a Worker's configuration");
  if (hooks.isBuilding) endTopLevel(app ?? served.app).catch(console.error);
  else routed = app;
}

hooks.begin = () => (hooks.handle = handle);
hooks.prepare = async () => {
  hooks.checkVariables?.();
  if (hooks.resume) await withoutWrites(hooks.resume);
};

hooks.startUp = () => startUp(() => warm(routed ?? served.app));

/** The start-up has more to do than the build with its placeholders. */
const SPARE_LEN = 2 << 20;

const paused = Promise.withResolvers<void>();
hooks.paused = paused.promise;
hooks.pause = (memoryLen) =>
  new Promise((resolve) => {
    // If the start-up needs no more memory, a host can save its result without compiling the engine again.
    hooks.free(hooks.allocate(0, 0, 1, Math.max(0, memoryLen - hooks.memory.buffer.byteLength) + SPARE_LEN));
    hooks.resume = () => (resolve(), hooks.main.then(hooks.bindExports));
    paused.resolve(endTopLevel({ fetch() {} }));
  });

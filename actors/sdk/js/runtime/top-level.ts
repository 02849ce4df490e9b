// Lets top-level code read the manifest's settings, by leaving the rest of that code to a host.
//
// tools/top-level.js runs the code up to three times. The first run reports the read, unless the build expects one. A traced run finds the last statement
// before the read after which no promise job was pending, because a pause there cannot change the order of any code. The third
// run pauses at that statement, and becomes the component.
import { define, hooks } from "./hooks.ts";
import { caller } from "./stack.ts";

/** The value of a setting while the build looks for reads. The memory of such a run is discarded. */
const PLACEHOLDER = "https://placeholder.invalid/of-a-setting-in-the-manifest";

const write = console.error;

/** Sends a line to tools/initialize.js. */
export const tellBuild = (message: object): void => write(`\x01${JSON.stringify(message)}`);

let statement = 0;
/** The CommonJS packages that have been loaded since `statement`, and that the build can load before the pause. */
let loaders: string[] = [];
let reads = 0;

export const hasReadEarly = (): boolean => reads > 0;

hooks.readEarly = (what) => {
  if (reads++ === 0) tellBuild({ read: { what, place: caller().place, statement, loaders } });
  return PLACEHOLDER;
};

hooks.startTrace = (looksAhead) => {
  let pendingJobs = 0;
  const finishJob = () => void pendingJobs--;
  const [{ then }, queueJob] = [Promise.prototype, queueMicrotask];
  define(Promise.prototype, "then", function (this: Promise<unknown>, ...reactions: []) {
    pendingJobs++;
    then.call(this, finishJob, finishJob);
    return then.apply(this, reactions);
  });
  define(globalThis, "queueMicrotask", (job: () => void) => (pendingJobs++, queueJob(finishJob), queueJob(job)));

  // A package may depend on a global or a variable that the app sets before it loads the package.
  const surroundings = () => Reflect.ownKeys(globalThis).length + hooks.assignedVariables;
  let [expected, depth, randomNumbers] = [0, 0, 0];
  const ahead = new Set<string>();
  hooks.trace = {
    reached(index) {
      if (pendingJobs === 0 && reads === 0) [statement, loaders, expected] = [index, [], surroundings()];
    },
    noteRandomNumber: () => void randomNumbers++,
    loader: (name, load) => () => {
      const [isIndependent, readsBefore, jobsBefore] = [
        depth++ === 0 && surroundings() === expected,
        reads,
        pendingJobs,
      ];
      const randomBefore = randomNumbers;
      try {
        const exported = load();
        if (!isIndependent || reads > readsBefore) return exported;

        if (reads === 0 && pendingJobs === 0) [loaders, expected] = [[...loaders, name], surroundings()];
        else if (looksAhead && pendingJobs === jobsBefore && randomNumbers === randomBefore && !ahead.has(name)) {
          tellBuild({ ahead: [...ahead.add(name)] });
          expected = surroundings();
        }
        return exported;
      } finally {
        depth--;
      }
    },
  };
};

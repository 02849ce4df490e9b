// Makes stacks name the files and lines of the sources, in the format that Node uses.
import { define, hooks } from "./hooks.ts";

const ofEngine = Object.getOwnPropertyDescriptor(Error.prototype, "stack")?.get as (this: unknown) => string;

interface Frame {
  name: string;
  place: string;
}

const BLOCK_ROWS = 64;
/** The position of every 64th row of the source map. */
const blockStarts = Array.from(
  hooks.lines.matchAll(new RegExp(`(?:.*\\n?){${BLOCK_ROWS}}`, "g")),
  ({ index }) => index,
);

/** Returns a row of the source map. Splitting the whole map would take milliseconds in a large bundle. */
function row(index: number): string {
  const block = Math.floor(index / BLOCK_ROWS);
  const rows = hooks.lines.slice(blockStarts[block] ?? Infinity, blockStarts[block + 1]).split("\n");
  return rows[index % BLOCK_ROWS] ?? "";
}

function framesOf(error: unknown): Frame[] {
  const frames: Frame[] = [];
  for (const [, name, line, column] of ofEngine.call(error).matchAll(/^(.*)@\/?app\.js:(\d+):(\d+)$/gm)) {
    const entries = row(Number(line)).split(" ");
    const entry = entries.findLast((entry) => parseInt(entry) < Number(column)) ?? entries[0];
    const [, file, sourceLine] = entry.split(",").map(Number);
    if (file !== undefined) frames.push({ name, place: `${files[file]}:${sourceLine + 1}` });
  }
  return frames.filter(
    ({ place }) =>
      !/(\.weft-sdk\/js|@weft\/sdk)\/(runtime\/|workers\/entrypoints|node\/async_hooks|polyfills\/context|node_modules\/web-streams)|^\(entry|^node(-require)?:/.test(
        place,
      ),
  );
}

const files: string[] = JSON.parse(row(0));

/** Returns the place from which the SDK was called, and whether that is in a package. */
export function caller(): { place: string; isPackage: boolean } {
  const places = framesOf(new Error()).map(({ place }) => place);
  // The packages that the SDK depends on count as packages, but the user needs to see a line outside the SDK.
  const direct = places.find((place) => !/(\.weft-sdk\/js|@weft\/sdk)\/(?!node_modules\/)/.test(place));
  return {
    place: places.find((place) => !/\.weft-sdk\/|@weft\/sdk\//.test(place)) ?? "the SDK",
    isPackage: !direct || direct.includes("node_modules/"),
  };
}

/** Returns the innermost place in the app's own code that the stack of an error has. */
export const placeOf = (error: unknown): string | undefined =>
  error instanceof Error
    ? framesOf(error).find(({ place }) => !/node_modules\/|\.weft-sdk\//.test(place))?.place
    : undefined;

/** Returns the error for top-level code that uses `what`. */
export function tooEarly(what: string): Error {
  const own = framesOf(new Error()).find(({ place }) => !/node_modules\/|\.weft-sdk\//.test(place));
  return new Error(
    `${(own ?? caller()).place}: top-level code runs during the build, so it cannot use ${what}: move that code into a handler`,
  );
}

/** Whether no JavaScript has called the function that calls this one. */
export const isCalledByEngine = (): boolean => ofEngine.call(new Error()).trim().split("\n").length === 2;

/** Packages for Node.js set `Error.prepareStackTrace` to such a function, to find the file of their caller. */
type Prepare = (error: object, sites: object[]) => unknown;

function callSiteOf({ name, place }: Frame): object {
  const [, file, line] = /^(.*):(\d+)$/.exec(place) ?? [];
  const answers = {
    ...{
      getFileName: `/${file}`,
      getScriptNameOrSourceURL: `/${file}`,
      getLineNumber: Number(line),
      getColumnNumber: 1,
    },
    ...{
      getFunctionName: name || null,
      getMethodName: null,
      getTypeName: null,
      getThis: undefined,
      getEvalOrigin: undefined,
    },
    ...{
      getFunction: undefined,
      isToplevel: true,
      isEval: false,
      isNative: false,
      isConstructor: false,
      isAsync: false,
    },
    toString: name ? `${name} (${place})` : place,
  };
  return Object.fromEntries(Object.entries(answers).map(([method, answer]) => [method, () => answer]));
}

/** Below this depth, a stack shows only the app's own code. */
const PACKAGE_FRAMES_MAX = 10;

Object.defineProperty(Error.prototype, "stack", {
  configurable: true,
  get(this: Error): unknown {
    const prepare = Reflect.get(Error, "prepareStackTrace") as Prepare | undefined;
    if (typeof prepare === "function") return prepare(this, framesOf(this).map(callSiteOf));

    const frames = framesOf(this).filter(
      ({ place }, at) => at < PACKAGE_FRAMES_MAX || !place.includes("node_modules/"),
    );
    const lines = frames.map(({ name, place }) => {
      const plain = name.replace(/^(.*\*)?((\$weftMain|.*\.[cm]?[jt]sx?\b)[/<]*)?|[/<]+$/g, "");
      return `\n    at ${plain ? `${plain} (${place})` : place}`;
    });
    return Error.prototype.toString.call(this) + lines.join("");
  },
  set(this: Error, value: unknown) {
    define(this, "stack", value);
  },
});

// The engine's version stores a stack that the getter above would not see.
define(Error, "captureStackTrace", (target: object) => {
  const prepare = Reflect.get(Error, "prepareStackTrace") as Prepare | undefined;
  if (typeof prepare === "function") define(target, "stack", prepare(target, framesOf(new Error()).map(callSiteOf)));
  else if (!(target instanceof Error)) define(target, "stack", new Error().stack);
});

/** The most causes of an error that are shown. */
const CAUSES_MAX = 5;

/** Describes an error with its stack and its causes. Other values are returned as they are. */
export function shown(value: unknown, depth = 0): unknown {
  if (!(value instanceof Error)) return value;
  const hasCause = value.cause !== undefined && depth < CAUSES_MAX;
  return hasCause ? `${value.stack}\ncaused by: ${hooks.describe(shown(value.cause, depth + 1))}` : `${value.stack}`;
}

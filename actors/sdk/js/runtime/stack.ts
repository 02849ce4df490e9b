// Makes stacks name the files and lines of the sources, in the format that Node uses.
import { define, hooks } from "./hooks.ts";

const ofEngine = Object.getOwnPropertyDescriptor(Error.prototype, "stack")?.get as (this: unknown) => string;

interface Frame {
  name: string;
  place: string;
}

/** Returns a row of the source map. Splitting the whole map would take milliseconds in a large bundle. */
function row(index: number): string {
  return new RegExp(`^(?:.*\\n){${index}}(.*)`).exec(hooks.lines)?.[1] ?? "";
}

function framesOf(error: unknown): Frame[] {
  const frames: Frame[] = [];
  for (const [, name, line, column] of ofEngine.call(error).matchAll(/^(.*)@\/?app\.js:(\d+):(\d+)$/gm)) {
    const entries = row(Number(line)).split(" ");
    const entry = entries.findLast((entry) => parseInt(entry) < Number(column)) ?? entries[0];
    const [, file, sourceLine] = entry.split(",").map(Number);
    if (file !== undefined) frames.push({ name, place: `${files[file]}:${sourceLine + 1}` });
  }
  return frames.filter(({ place }) => !/(\.weft-sdk\/js|@weft\/sdk)\/runtime\/|^\(entry\)/.test(place));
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

Object.defineProperty(Error.prototype, "stack", {
  configurable: true,
  get(this: Error): string {
    const lines = framesOf(this).map(({ name, place }) => {
      const plain = name.replace(/^.*\*|[/<]+$/g, "");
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
  if (!(target instanceof Error)) define(target, "stack", new Error().stack);
});

/** The most causes of an error that are shown. */
const CAUSES_MAX = 5;

/** Describes an error with its stack and its causes. Other values are returned as they are. */
export function shown(value: unknown, depth = 0): unknown {
  if (!(value instanceof Error)) return value;
  const hasCause = value.cause !== undefined && depth < CAUSES_MAX;
  return hasCause ? `${value.stack}\ncaused by: ${hooks.describe(shown(value.cause, depth + 1))}` : `${value.stack}`;
}

// `Blob`, `File` and `FormData`. The engine's own blobs copy their bytes into up to twice as much memory, and these share them.
import { define } from "../hooks.ts";
import { INTERNAL, STATE, dictionary, expose, requireArguments, viewOf } from "./idl.ts";
import { streamOfWhole } from "./streams.ts";

type Bytes = Uint8Array<ArrayBuffer>;
type Options = { type?: unknown; endings?: unknown; lastModified?: unknown };

const encoder = new TextEncoder();
const decoder = new TextDecoder();

const textOf = (value: unknown): string => `${value}`.toWellFormed();
const typeOf = (type: unknown = ""): string => (/^[ -~]*$/.test(`${type}`) ? `${type}`.toLowerCase() : "");

function joined(parts: unknown, { endings }: Options): Bytes {
  if (Object(parts) !== parts) throw new TypeError("the parts of a blob must be a list");
  const pieces = [...(parts as unknown[])].map((part) => {
    if (part instanceof Blob) return part[STATE].bytes;
    return viewOf(part) ?? encoder.encode(endings === "native" ? `${part}`.replace(/\r\n?/g, "\n") : `${part}`);
  });

  const whole = new Uint8Array(pieces.reduce((len, piece) => len + piece.length, 0));
  pieces.reduce((at, piece) => (whole.set(piece, at), at + piece.length), 0);
  return whole;
}

export class Blob {
  declare [STATE]: { bytes: Bytes; type: string; name?: string; lastModified?: number };

  constructor(parts: unknown = [], options?: Options) {
    const given = dictionary(options);
    const bytes = parts === INTERNAL ? new Uint8Array() : joined(parts, given);
    // The engine would clone a plain object without its state. It refuses to clone a `WeakSet`.
    return Object.assign(Reflect.construct(WeakSet, [], new.target), { [STATE]: { bytes, type: typeOf(given.type) } });
  }

  get size(): number {
    return this[STATE].bytes.length;
  }
  get type(): string {
    return this[STATE].type;
  }
  slice(start?: number, end?: number, type?: string): Blob {
    return sharing(new Blob(INTERNAL, { type }), this[STATE].bytes.subarray(start, end));
  }
  stream(): ReadableStream<Bytes> {
    const { bytes } = this[STATE];
    return streamOfWhole(() => bytes.slice());
  }
  async arrayBuffer(): Promise<ArrayBuffer> {
    return this[STATE].bytes.slice().buffer;
  }
  async bytes(): Promise<Bytes> {
    return this[STATE].bytes.slice();
  }
  async text(): Promise<string> {
    return decoder.decode(this[STATE].bytes);
  }
}

export class File extends Blob {
  constructor(parts: unknown, name: unknown, options?: Options) {
    requireArguments(arguments.length, 2, "File");
    super(parts, options);
    const { lastModified = Date.now() } = dictionary(options);
    Object.assign(this[STATE], { name: textOf(name), lastModified: Math.trunc(Number(lastModified)) || 0 });
  }

  get name(): string {
    return this[STATE].name!;
  }
  get lastModified(): number {
    return this[STATE].lastModified!;
  }
}

/** Gives a new blob its `bytes` without a copy. Nobody may change them afterwards. */
export function sharing<T extends Blob>(blob: T, bytes: Bytes): T {
  blob[STATE].bytes = bytes;
  return blob;
}

/** Returns a blob or a file with the same content, and with `name` if that is given. */
export function cloneOf(blob: Blob, name = blob[STATE].name): Blob {
  const { bytes, ...options } = blob[STATE];
  return sharing(name === undefined ? new Blob(INTERNAL, options) : new File(INTERNAL, name, options), bytes);
}

type Entry = [name: string, value: string | File];

function entryOf(method: string, args: unknown[]): Entry {
  requireArguments(args.length, 2, method);
  const [name, value, filename] = args;

  if (value instanceof File && filename === undefined) return [textOf(name), value];
  if (value instanceof Blob)
    return [textOf(name), cloneOf(value, filename === undefined ? "blob" : `${filename}`) as File];
  if (filename !== undefined) throw new TypeError(`${method} takes the name of a file only with a Blob`);
  return [textOf(name), textOf(value)];
}

function named(form: FormData, name: unknown): Entry[] {
  const own = textOf(name);
  return form[STATE].filter((entry) => entry[0] === own);
}

/** Sees the changes that are made meanwhile, as the standard requires. */
function* iterate<T>(form: FormData, pick: (entry: Entry) => T): Generator<T> {
  for (let at = 0; at < form[STATE].length; at++) yield pick(form[STATE][at]);
}

export class FormData {
  declare [STATE]: Entry[];
  declare [Symbol.iterator]: () => Generator<Entry>;

  constructor(element?: unknown) {
    if (element !== undefined) throw new TypeError("FormData takes no argument: use append()");
    this[STATE] = [];
  }

  append(...args: [name: string, value: string | Blob, filename?: string]): void {
    this[STATE].push(entryOf("append", args));
  }
  delete(name: string): void {
    const own = textOf(name);
    this[STATE] = this[STATE].filter((entry) => entry[0] !== own);
  }
  get(name: string): Entry[1] | null {
    return named(this, name)[0]?.[1] ?? null;
  }
  getAll(name: string): Entry[1][] {
    return named(this, name).map((entry) => entry[1]);
  }
  has(name: string): boolean {
    return named(this, name).length > 0;
  }
  set(...args: [name: string, value: string | Blob, filename?: string]): void {
    const entry = entryOf("set", args);
    const at = this[STATE].findIndex(([name]) => name === entry[0]);
    this.delete(entry[0]);
    this[STATE].splice(at < 0 ? Infinity : at, 0, entry);
  }
  forEach(action: (value: Entry[1], name: string, form: FormData) => void, receiver?: unknown): void {
    if (typeof action !== "function") throw new TypeError("forEach needs a function");
    for (const [name, value] of iterate(this, (entry) => entry)) action.call(receiver, value, name, this);
  }
  entries(): Generator<Entry> {
    return iterate(this, (entry) => [entry[0], entry[1]]);
  }
  keys(): Generator<string> {
    return iterate(this, (entry) => entry[0]);
  }
  values(): Generator<Entry[1]> {
    return iterate(this, (entry) => entry[1]);
  }
}

const { entries } = FormData.prototype;
define(FormData.prototype, Symbol.iterator, entries);
for (const [name, kind] of Object.entries({ Blob, File, FormData })) expose(name, kind);

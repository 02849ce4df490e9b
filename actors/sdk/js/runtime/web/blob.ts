// `Blob`, `File` and `FormData`. The engine's own blobs copy their bytes into up to twice as much memory, and these share them.
import { define } from "../hooks.ts";
import { dictionary, expose, requireArguments, viewOf } from "./idl.ts";
import { streamOfWhole } from "./streams.ts";

type Bytes = Uint8Array<ArrayBuffer>;
type BlobState = { pieces: Bytes[]; size: number; type: string; name?: string; lastModified?: number };
type Options = { type?: unknown; endings?: unknown; lastModified?: unknown };

/** Pieces that are shorter on average are joined, because each one takes a write. */
const PIECE_LEN_MIN = 16_384;

/** It is not the key of the other classes, whose methods must not mistake a blob for their own object. */
const STATE: unique symbol = Symbol("state");

const encoder = new TextEncoder();
const decoder = new TextDecoder();

const textOf = (value: unknown): string => `${value}`.toWellFormed();
const typeOf = (type: unknown = ""): string => (/^[ -~]*$/.test(`${type}`) ? `${type}`.toLowerCase() : "");

/** Whether any blob or form exists, so that `structuredClone` must look for them. */
export let isInUse = false;

/** The state is not enumerable, so that no log shows the content of an upload. */
function setState<T extends Blob | FormData>(owner: T, value: T[typeof STATE]): T {
  isInUse = true;
  return Object.defineProperty(owner, STATE, { value, writable: true });
}

/** The bytes of a blob, which nobody may change. Returns nothing if a subclass keeps its content elsewhere. */
export const piecesOf = (blob: Blob): Bytes[] | undefined =>
  blob.size === blob[STATE].size ? blob[STATE].pieces : undefined;

function piecesOfPart(part: unknown, { endings }: Options): Bytes[] {
  if (!(part instanceof Blob))
    return [
      viewOf(part)?.slice() ?? encoder.encode(endings === "native" ? `${part}`.replace(/\r\n?/g, "\n") : `${part}`),
    ];

  const pieces = piecesOf(part);
  if (!pieces) throw new TypeError("this blob loads its content lazily: use `new File([await blob.bytes()], name)`");
  return pieces;
}

function copyOf({ pieces, size }: BlobState): Bytes {
  const whole = new Uint8Array(size);
  pieces.reduce((at, piece) => (whole.set(piece, at), at + piece.length), 0);
  return whole;
}

/** Gives a new blob its bytes without a copy. Nobody may change them afterwards. */
export function sharing<T extends Blob>(blob: T, pieces: Bytes[]): T {
  const state = Object.assign(blob[STATE], { pieces, size: pieces.reduce((len, piece) => len + piece.length, 0) });
  if (pieces.length > 1 && state.size < pieces.length * PIECE_LEN_MIN) state.pieces = [copyOf(state)];
  return blob;
}

export class Blob {
  declare [STATE]: BlobState;

  constructor(parts: unknown = [], options?: Options) {
    if (Object(parts) !== parts) throw new TypeError("the parts of a blob must be a list");
    const given = dictionary(options);
    setState<Blob>(this, { pieces: [], size: 0, type: typeOf(given.type) });
    sharing(
      this,
      [...(parts as unknown[])].flatMap((part) => piecesOfPart(part, given)),
    );
  }

  get size(): number {
    return this[STATE].size;
  }
  get type(): string {
    return this[STATE].type;
  }
  slice(start = 0, end = Infinity, type?: string): Blob {
    const { pieces, size } = this[STATE];
    let [from, to] = [start, end].map((at) => Math.round(at) || 0).map((at) => (at < 0 ? size + at : at));

    const parts = pieces.map((piece) => {
      const part = piece.subarray(Math.max(from, 0), Math.max(to, 0));
      [from, to] = [from - piece.length, to - piece.length];
      return part;
    });
    return sharing(
      new Blob([], { type }),
      parts.filter((part) => part.length > 0),
    );
  }
  stream(): ReadableStream<Bytes> {
    const state = this[STATE];
    return streamOfWhole(() => copyOf(state));
  }
  async arrayBuffer(): Promise<ArrayBuffer> {
    return copyOf(this[STATE]).buffer;
  }
  async bytes(): Promise<Bytes> {
    return copyOf(this[STATE]);
  }
  async text(): Promise<string> {
    const { pieces } = this[STATE];
    return decoder.decode(pieces.length === 1 ? pieces[0] : copyOf(this[STATE]));
  }
  [Symbol.for("nodejs.util.inspect.custom")](): object {
    const { size, type, name, lastModified } = this[STATE];
    return name === undefined ? { size, type } : { size, type, name, lastModified };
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

/** Turns the empty object that the engine has cloned from `blob` into a blob. */
export function completeClone(clone: object, blob: Blob): void {
  setState(Object.setPrototypeOf(clone, (blob instanceof File ? File : Blob).prototype), blob[STATE]);
}

type Entry = [name: string, value: string | File];

function entryOf(method: string, args: unknown[]): Entry {
  requireArguments(args.length, 2, method);
  const [name, value, filename] = args;

  if (value instanceof File && filename === undefined) return [textOf(name), value];
  if (value instanceof Blob)
    return [textOf(name), new File([value], filename === undefined ? "blob" : filename, value)];
  if (filename !== undefined) throw new TypeError(`${method} takes the name of a file only with a Blob`);
  return [textOf(name), textOf(value)];
}

function named(form: FormData, name: unknown): Entry[] {
  const own = textOf(name);
  return form[STATE].filter((entry) => entry[0] === own);
}

/** Sees the changes that are made meanwhile, as the standard requires. */
function iterate<T>(form: FormData, pick: (entry: Entry) => T): IteratorObject<T> {
  let at = 0;
  const next = (): IteratorResult<T> =>
    at < form[STATE].length ? { done: false, value: pick(form[STATE][at++]) } : { done: true, value: undefined };
  return Iterator.from({ next });
}

export class FormData {
  declare [STATE]: Entry[];
  declare [Symbol.iterator]: () => IteratorObject<Entry>;

  constructor(element?: unknown) {
    if (element !== undefined) throw new TypeError("FormData takes no argument: use append()");
    setState<FormData>(this, []);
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
  entries(): IteratorObject<Entry> {
    return iterate(this, (entry) => [entry[0], entry[1]]);
  }
  keys(): IteratorObject<string> {
    return iterate(this, (entry) => entry[0]);
  }
  values(): IteratorObject<Entry[1]> {
    return iterate(this, (entry) => entry[1]);
  }
}

const { entries } = FormData.prototype;
define(FormData.prototype, Symbol.iterator, entries);
for (const [name, kind] of Object.entries({ Blob, File, FormData })) expose(name, kind);

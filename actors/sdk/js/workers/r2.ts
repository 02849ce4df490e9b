// An R2 bucket. Each version of an object is a blob, and a key-value bucket is the index of those blobs.
//
// A blob store has neither metadata nor conditional writes. A write therefore stores its blob, swaps the entry of the index, and
// then deletes the former blob. A failure between those steps can leave an unused blob, but never an entry without its blob.
import { Blob } from "../runtime/web/blob.ts";
import { bytesOf } from "../runtime/web/body.ts";
import { viewOf } from "../runtime/web/idl.ts";
import { toBytes } from "../src/host.ts";
import * as kv from "../src/kv.ts";
import { digestOf, hexOf } from "./digests.ts";
import { type Position, cursorOf, inByteOrder, keysOf, positionOf } from "./listing.ts";
import {
  type Condition,
  type Entry,
  R2Object,
  R2ObjectBody,
  type WantedRange,
  holds,
  httpMetadataOf,
  rangeOf,
} from "./r2/objects.ts";
import { Versions } from "./r2/versions.ts";

type PutOptions = Record<string, unknown> & { onlyIf?: Condition; httpMetadata?: Headers; customMetadata?: object };
type ListOptions = {
  prefix?: string;
  delimiter?: string;
  cursor?: string;
  startAfter?: string;
  limit?: number;
  include?: string[];
};

const ALGORITHMS = { md5: "MD5", sha1: "SHA-1", sha256: "SHA-256", sha384: "SHA-384", sha512: "SHA-512" };
/** These are Cloudflare's limits. */
const [KEY_LEN_MAX, METADATA_LEN_MAX, PAGE_LEN_MAX] = [1024, 8192, 1000];
/** An operation starts again if another writer has changed its object meanwhile. */
const ATTEMPTS_MAX = 100;

const contended = (method: string) =>
  new Error(`${method}: Reduce your concurrent request rate for the same object. (10058)`);

/** A key-value store has no empty key, and a Worker often looks up the empty path. */
function checked(given: unknown, method: string): string {
  const key = `${given}`;
  if (toBytes(key).length > KEY_LEN_MAX || (key === "" && method === "put"))
    throw new Error(`${method}: The specified object name is not valid. (10020)`);
  return key;
}

async function entryFor(key: string, bytes: Uint8Array<ArrayBuffer>, options: PutOptions): Promise<Entry> {
  if (options.ssecKey) throw new TypeError("Weft does not support ssecKey: encrypt the object with crypto.subtle");
  const checksums: Entry["checksums"] = {};
  for (const [name, algorithm] of Object.entries(ALGORITHMS)) {
    const [given, view] = [options[name], viewOf(options[name])];
    if (given !== undefined || name === "md5") checksums[name] = await digestOf(algorithm, bytes);
    if (given !== undefined && checksums[name] !== (view ? hexOf(view) : `${given}`.toLowerCase()))
      throw new Error(`put: The ${algorithm} checksum you specified did not match what we received. (10037)`);
  }
  const custom = Object.entries(options.customMetadata ?? {}).map(([name, value]) => [name, `${value}`]);
  if (toBytes(custom.flat().join("")).length > METADATA_LEN_MAX)
    throw new Error(`put: The metadata exceeds ${METADATA_LEN_MAX} bytes. (10012)`);
  return {
    keyHash: await digestOf("SHA-256", new TextEncoder().encode(key)),
    version: crypto.randomUUID().replaceAll("-", ""),
    size: bytes.length,
    uploadedMs: Date.now(),
    checksums,
    httpMetadata: httpMetadataOf(options.httpMetadata ?? {}),
    customMetadata: Object.fromEntries(custom),
  };
}

class R2Bucket {
  readonly #index: kv.Bucket;
  readonly #versions: Versions;

  constructor(name: string) {
    this.#index = kv.open(`r2.${name}`);
    this.#versions = new Versions(name);
  }

  #entry(key: string): Entry | undefined {
    return key === "" ? undefined : this.#index.getJson<Entry>(key);
  }

  /** Replaces or deletes the entry of `key`, and returns whether `condition` has allowed that. */
  #swap(key: string, entry: Entry | undefined, condition?: Condition): boolean {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const [before, after] = [this.#index.get(key), entry && JSON.stringify(entry)];
      const former: Entry | undefined = before ? JSON.parse(before) : undefined;
      if (!holds(condition, former)) return false;
      if (!before || !former) {
        if (!after || this.#index.setIfAbsent(key, after)) return true;
      } else if (after ? this.#index.setIfEqual(key, before, after) : this.#index.deleteIfEqual(key, before)) {
        return (this.#versions.discard(former), true);
      }
    }
    if (entry) this.#versions.discard(entry);
    throw contended(entry ? "put" : "delete");
  }

  /** A writer has deleted the blob of `entry` meanwhile, or the two stores were restored from different moments. */
  #repair(key: string, entry: Entry): void {
    if (this.#entry(key)?.version !== entry.version) return;
    const other = this.#versions.newest(entry);
    if (!other)
      throw new Error(
        `get: the blob store has no version of the object ${key}: restore that store, or delete the object`,
      );
    this.#index.setIfEqual(key, JSON.stringify(entry), JSON.stringify(other));
  }

  async head(name: string): Promise<R2Object | null> {
    const entry = this.#entry(checked(name, "head"));
    return entry ? new R2Object(`${name}`, entry, rangeOf(undefined, entry.size)) : null;
  }

  async get(name: string, options?: { onlyIf?: Condition; range?: WantedRange }): Promise<R2Object | null> {
    const key = checked(name, "get");
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const entry = this.#entry(key);
      if (!entry) return null;
      if (!holds(options?.onlyIf, entry)) return new R2Object(key, entry, rangeOf(undefined, entry.size));
      const range = rangeOf(options?.range, entry.size);
      const body = this.#versions.read(entry, range);
      if (body !== undefined) return new R2ObjectBody(key, entry, range, body);
      this.#repair(key, entry);
    }
    throw contended("get");
  }

  /** The value is held in memory, because the engine computes a checksum only of a whole value. */
  async put(name: string, value: unknown, options?: PutOptions): Promise<R2Object | null> {
    const key = checked(name, "put");
    const isSource = typeof value === "string" || value instanceof Blob || value instanceof ReadableStream;
    const source = isSource ? value : value === null || value === undefined ? "" : viewOf(value)?.slice();
    if (source === undefined) throw new TypeError("a value must be a string, bytes, a Blob or a ReadableStream");
    const bytes = await bytesOf(source);
    const entry = await entryFor(key, bytes, options ?? {});
    if (options?.onlyIf && !holds(options.onlyIf, this.#entry(key))) return null;
    this.#versions.store(entry, bytes);
    return this.#swap(key, entry, options?.onlyIf) ? new R2Object(key, entry) : (this.#versions.discard(entry), null);
  }

  async delete(names: string | string[]): Promise<void> {
    for (const key of [names].flat().map((name) => checked(name, "delete"))) if (key !== "") this.#swap(key, undefined);
  }

  async list(options?: ListOptions): Promise<object> {
    const { cursor, delimiter, include = [], limit = PAGE_LEN_MAX } = options ?? {};
    if (!(limit >= 1 && limit <= PAGE_LEN_MAX))
      throw new Error(`list: The limit must be from 1 to ${PAGE_LEN_MAX}. (10022)`);
    const [prefix, startAfter] = [`${options?.prefix ?? ""}`, `${options?.startAfter ?? ""}`];
    const hidden = Object.fromEntries(
      ["httpMetadata", "customMetadata"].filter((part) => !include.includes(part)).map((part) => [part, {}]),
    );
    const [objects, delimitedPrefixes]: unknown[][] = [[], []];
    let last: Position = cursor ? positionOf(cursor) : { key: "" };
    if (inByteOrder(startAfter) > inByteOrder(last.key)) last = { key: startAfter };
    for (const position of keysOf(this.#index.name, prefix, last)) {
      const { key } = position;
      const end = delimiter ? key.indexOf(delimiter, prefix.length) : -1;
      const folder = end < 0 ? undefined : key.slice(0, end) + delimiter;
      if (!folder || folder !== delimitedPrefixes.at(-1)) {
        if (objects.length + delimitedPrefixes.length >= limit)
          return { objects, truncated: true, cursor: cursorOf(last), delimitedPrefixes };
        const entry = folder ? undefined : this.#entry(key);
        if (entry) objects.push(new R2Object(key, { ...entry, ...hidden }));
        if (folder) delimitedPrefixes.push(folder);
      }
      last = position;
    }
    return { objects, truncated: false, delimitedPrefixes };
  }

  async createMultipartUpload(): Promise<never> {
    return this.resumeMultipartUpload();
  }

  resumeMultipartUpload(): never {
    throw new Error("Weft does not provide multipart uploads of R2: store the object with put");
  }
}

export const bind = (name: string): object => new R2Bucket(name);

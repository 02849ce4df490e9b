// A KV namespace, in a bucket of the key-value link.
//
// A value is stored as it is, unless it has metadata or expires. It then follows `MARK` and one line of JSON, so that one write
// changes all parts together.
import { bytesOf } from "../runtime/web/body.ts";
import { viewOf } from "../runtime/web/idl.ts";
import { toBytes } from "../src/host.ts";
import { type Bucket, open } from "../src/kv.ts";
import { type Position, cursorOf, keysOf, positionOf } from "./listing.ts";

type Bytes = Uint8Array<ArrayBuffer>;
type Head = { expiration?: number; metadata?: unknown };
type GetOptions = string | { type?: string } | undefined;
type PutOptions = Head & { expirationTtl?: number };

const MARK = "\0weft-kv-1";
/** These are Cloudflare's limits. */
const [KEY_LEN_MAX, METADATA_LEN_MAX, TTL_MIN, PAGE_LEN_MAX, BULK_LEN_MAX] = [512, 1024, 60, 1000, 100];
/** A key that expires later stays in the store, and only its head hides it. */
const STORE_TTL_MAX = 315_360_000;

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const hasMark = (bytes: Uint8Array): boolean =>
  bytes[0] === 0 && decoder.decode(bytes.subarray(0, MARK.length)) === MARK;

function checked(given: unknown, method: string): string {
  const key = `${given}`;
  if (key === "") throw new TypeError("Key name cannot be empty.");
  if (key === "." || key === "..") throw new TypeError(`"${key}" is not allowed as a key name.`);
  const { length } = toBytes(key);
  if (length > KEY_LEN_MAX)
    throw new Error(
      `KV ${method} failed: 414 UTF-8 encoded length of ${length} exceeds key length limit of ${KEY_LEN_MAX}.`,
    );
  return key;
}

function converted(bytes: Bytes, options: GetOptions): unknown {
  const type = typeof options === "string" ? options : (options?.type ?? "text");
  if (type === "text") return decoder.decode(bytes);
  if (type === "json") return JSON.parse(decoder.decode(bytes));
  if (type === "arrayBuffer") return bytes.slice().buffer;
  if (type === "stream") return new Response(bytes).body;
  throw new TypeError("the type must be text, json, arrayBuffer or stream");
}

/** Returns the seconds until a key expires. */
function ttlOf({ expiration, expirationTtl }: PutOptions, now: number): number | undefined {
  if (expirationTtl === undefined && expiration === undefined) return undefined;
  const ttl = Math.trunc(expirationTtl ?? Number(expiration) - now);
  // The clock of workerd stands still while code runs, so code that rounds down the time until a deadline gets one second more there.
  if (!(ttl >= TTL_MIN - 1))
    throw new Error(`KV PUT failed: 400 The key must expire at least ${TTL_MIN} seconds in the future.`);
  return ttl;
}

class KvNamespace {
  readonly #bucket: Bucket;

  constructor(bucket: string) {
    this.#bucket = open(bucket);
  }

  #read(key: string): { head: Head; bytes: Bytes } | undefined {
    const bytes = this.#bucket.getBytes(key);
    if (!bytes || !hasMark(bytes)) return bytes && { head: {}, bytes };
    const end = bytes.indexOf(10);
    const head: Head = JSON.parse(decoder.decode(bytes.subarray(MARK.length, end)));
    return head.expiration && head.expiration * 1000 <= Date.now()
      ? undefined
      : { head, bytes: bytes.subarray(end + 1) };
  }

  #entry(key: string, options: GetOptions): { value: unknown; metadata: unknown } | null {
    const found = this.#read(checked(key, "GET"));
    return found ? { value: converted(found.bytes, options), metadata: found.head.metadata ?? null } : null;
  }

  #bulk(keys: string[], get: (key: string) => unknown): Map<string, unknown> {
    if (keys.length === 0 || keys.length > BULK_LEN_MAX)
      throw new Error(`KV GET_BULK failed: 400 Request from 1 to ${BULK_LEN_MAX} keys.`);
    return new Map(keys.map((key) => [key, get(key)]));
  }

  async get(keys: string | string[], options?: GetOptions): Promise<unknown> {
    const get = (key: string) => this.#entry(key, options)?.value ?? null;
    return Array.isArray(keys) ? this.#bulk(keys, get) : get(keys);
  }

  async getWithMetadata(keys: string | string[], options?: GetOptions): Promise<unknown> {
    if (Array.isArray(keys)) return this.#bulk(keys, (key) => this.#entry(key, options));
    return { value: null, metadata: null, ...this.#entry(keys, options), cacheStatus: null };
  }

  async put(name: string, value: unknown, options?: PutOptions): Promise<void> {
    const [key, now] = [checked(name, "PUT"), Math.floor(Date.now() / 1000)];
    const [ttl, metadata] = [ttlOf(options ?? {}, now), options?.metadata ?? undefined];
    if (toBytes(JSON.stringify(metadata) ?? "").length > METADATA_LEN_MAX)
      throw new Error(`KV PUT failed: 413 The metadata exceeds the limit of ${METADATA_LEN_MAX} bytes.`);
    const bytes =
      value instanceof ReadableStream
        ? await bytesOf(value)
        : Object(value) === value
          ? viewOf(value)
          : toBytes(`${value}`);
    if (!bytes)
      throw new TypeError("a value must be a string, bytes or a ReadableStream: convert an object with JSON.stringify");
    const json = JSON.stringify({ expiration: ttl && now + ttl, metadata });
    const head = toBytes(json === "{}" && !hasMark(bytes) ? "" : `${MARK}${json}\n`);
    const stored = new Uint8Array(head.length + bytes.length);
    stored.set(head);
    stored.set(bytes, head.length);
    this.#bucket.set(key, stored, { ttl: ttl && ttl <= STORE_TTL_MAX ? ttl : undefined });
  }

  async delete(key: string): Promise<void> {
    this.#bucket.delete(checked(key, "DELETE"));
  }

  async list(options?: { prefix?: string | null; limit?: number; cursor?: string | null }): Promise<object> {
    const limit = Number(options?.limit) >= 1 ? Math.trunc(Number(options?.limit)) : PAGE_LEN_MAX;
    if (limit > PAGE_LEN_MAX) throw new Error(`KV GET failed: 400 The limit must not exceed ${PAGE_LEN_MAX}.`);
    const keys = [];
    let last: Position | undefined = options?.cursor ? positionOf(options.cursor) : undefined;
    for (const position of keysOf(this.#bucket.name, `${options?.prefix ?? ""}`, last)) {
      if (last && keys.length === limit)
        return { keys, list_complete: false, cursor: cursorOf(last), cacheStatus: null };
      const found = this.#read(position.key);
      if (found) keys.push({ name: position.key, ...found.head });
      last = position;
    }
    return { keys, list_complete: true, cacheStatus: null };
  }
}

export const bind = (bucket: string): object => new KvNamespace(bucket);

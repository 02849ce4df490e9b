import { increment } from "wasi:keyvalue/atomics@0.2.0-draft";
import * as store from "wasi:keyvalue/store@0.2.0-draft";
import * as expiry from "weft:keyvalue/expiry@0.1.0";
import { type Data, call, checkOptions, release, toBytes, toText, warm } from "./host.ts";
import type { Link } from "./links.ts";

const INTERFACES = ["wasi:keyvalue/store", "wasi:keyvalue/atomics"];
/** A handle is only a name, so all links can share it. */
const handles = new Map<string, store.Bucket>();

export interface Expiring {
  /** The seconds after which the key expires. Fractions are allowed. */
  ttl?: number;
}

const TTL_MAX = 315_360_000;

function toMillis(seconds: number): bigint {
  if (typeof seconds !== "number")
    throw new TypeError(`expected a TTL as a number of seconds, but got ${typeof seconds}`);
  if (!(seconds > 0 && seconds <= TTL_MAX)) {
    throw new RangeError(`expected a TTL in seconds, above 0 and up to ten years, but got ${seconds}`);
  }
  return BigInt(Math.ceil(seconds * 1000));
}

function optionalMillis(options: Expiring): bigint | undefined {
  checkOptions(options, ["ttl"]);
  return options.ttl === undefined ? undefined : toMillis(options.ttl);
}

/** A set of keys in a key-value store. */
export class Bucket {
  readonly name: string;
  readonly link: Link | undefined;

  constructor(name: string, link?: Link) {
    this.name = name;
    this.link = link;
  }

  #call<T>(action: (handle: store.Bucket) => T): T {
    const opened = () => handles.get(this.name) ?? handles.set(this.name, store.open(this.name)).get(this.name)!;
    return call(() => action(opened()), this.link, INTERFACES);
  }

  /** Returns the value as text, or `undefined` if the key does not exist. */
  get(key: string): string | undefined {
    const bytes = this.getBytes(key);
    return bytes && toText(bytes);
  }

  getBytes(key: string): Uint8Array<ArrayBuffer> | undefined {
    return this.#call((handle) => handle.get(key)) as Uint8Array<ArrayBuffer> | undefined;
  }

  getJson<T = unknown>(key: string): T | undefined {
    const text = this.get(key);
    return text === undefined ? undefined : (JSON.parse(text) as T);
  }

  /** Sets a key. Without `ttl`, the key does not expire, even if it had a TTL before. */
  set(key: string, value: Data, options: Expiring = {}): void {
    const [bytes, ttl] = [toBytes(value), optionalMillis(options)];
    this.#call((handle) => (ttl === undefined ? handle.set(key, bytes) : expiry.set(handle, key, bytes, ttl)));
  }

  setJson(key: string, value: unknown, options: Expiring = {}): void {
    this.set(key, JSON.stringify(value), options);
  }

  /** Sets a key only if it does not exist. Returns whether the key was set. */
  setIfAbsent(key: string, value: Data, options: Expiring = {}): boolean {
    const [bytes, ttl] = [toBytes(value), optionalMillis(options)];
    return this.#call((handle) => expiry.setIfAbsent(handle, key, bytes, ttl));
  }

  /** Sets a key only if its value is `expected`. Returns whether the key was set. */
  setIfEqual(key: string, expected: Data, value: Data, options: Expiring = {}): boolean {
    const [before, bytes, ttl] = [toBytes(expected), toBytes(value), optionalMillis(options)];
    return this.#call((handle) => expiry.setIfEqual(handle, key, before, bytes, ttl));
  }

  /** Deletes a key only if its value is `expected`. Returns whether the key was deleted. */
  deleteIfEqual(key: string, expected: Data): boolean {
    const before = toBytes(expected);
    return this.#call((handle) => expiry.deleteIfEqual(handle, key, before));
  }

  /** Makes a key expire after `ttl` seconds. Returns whether the key exists. */
  expire(key: string, ttl: number): boolean {
    const millis = toMillis(ttl);
    return this.#call((handle) => expiry.expire(handle, key, millis));
  }

  /** Returns the seconds until a key expires, or `undefined` if the key does not exist or has no TTL. */
  ttl(key: string): number | undefined {
    const millis = this.#call((handle) => expiry.timeLeft(handle, key));
    return millis === undefined ? undefined : Number(millis) / 1000;
  }

  has(key: string): boolean {
    return this.#call((handle) => handle.exists(key));
  }

  delete(key: string): void {
    this.#call((handle) => handle.delete(key));
  }

  /**
   * Adds to a counter atomically, and returns the sum. A missing key counts as 0. With `ttl`, the counter expires that
   * long after its first increment.
   */
  increment(key: string, by = 1, options: Expiring = {}): number {
    if (!Number.isSafeInteger(by) || by < 0) throw new RangeError(`expected a whole number from 0, but got ${by}`);
    const ttl = optionalMillis(options);
    const sum = this.#call((handle) =>
      ttl === undefined ? increment(handle, key, BigInt(by)) : expiry.increment(handle, key, BigInt(by), ttl),
    );

    if (Number.isSafeInteger(Number(sum))) return Number(sum);
    throw new RangeError(`the counter is now ${sum}, which a number cannot hold exactly: read the key as text`);
  }

  /** Lists all keys, and reads them from the store one page at a time. */
  *keys(): Generator<string> {
    let cursor: bigint | undefined;
    do {
      const page = this.#call((handle) => handle.listKeys(cursor));
      yield* page.keys;
      cursor = page.cursor;
    } while (cursor !== undefined);
  }
}

/** Names a bucket. This does not reach the store, so top-level code can call it. */
export const open = (bucket = "default", link?: Link): Bucket => new Bucket(bucket, link);

warm(() => {
  const bucket = open();
  bucket.get("key");
  bucket.set("key", "value");
  bucket.increment("key");
  handles.forEach(release);
  handles.clear();
});

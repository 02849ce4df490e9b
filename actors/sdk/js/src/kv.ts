import { increment } from "wasi:keyvalue/atomics@0.2.0-draft";
import * as store from "wasi:keyvalue/store@0.2.0-draft";
import { type Data, call, release, toBytes, toText, warm } from "./host.ts";
import type { Link } from "./links.ts";

const INTERFACES = ["wasi:keyvalue/store", "wasi:keyvalue/atomics"];
/** A handle is only a name, so all links can share it. */
const handles = new Map<string, store.Bucket>();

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

  set(key: string, value: Data): void {
    this.#call((handle) => handle.set(key, toBytes(value)));
  }

  setJson(key: string, value: unknown): void {
    this.set(key, JSON.stringify(value));
  }

  has(key: string): boolean {
    return this.#call((handle) => handle.exists(key));
  }

  delete(key: string): void {
    this.#call((handle) => handle.delete(key));
  }

  /** Adds to a counter atomically, and returns the sum. A missing key counts as 0. */
  increment(key: string, by = 1): number {
    if (!Number.isSafeInteger(by) || by < 0) throw new RangeError(`expected a whole number from 0, but got ${by}`);
    return Number(this.#call((handle) => increment(handle, key, BigInt(by))));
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

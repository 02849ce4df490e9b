// Lists the keys of a bucket from a position on, for KV and R2. The store has no search by prefix, so earlier keys are skipped.
import { open } from "wasi:keyvalue/store@0.2.0-draft";
import { call, release } from "../src/host.ts";

export interface Position {
  key: string;
  /** The store's cursor for the page that has the key. It spares the next listing the earlier pages. */
  page?: string;
}

/** Returns a string whose order in JavaScript is the order of the bytes of `key`. The two differ only around surrogates. */
export const inByteOrder = (key: string): string =>
  key.replace(/[\ud800-\uffff]/g, (unit) =>
    String.fromCharCode(unit.charCodeAt(0) + (unit < "\ue000" ? 0x2000 : -0x800)),
  );

export const cursorOf = ({ key, page }: Position): string =>
  btoa(`${page ?? ""}:${encodeURIComponent(key)}`)
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");

export function positionOf(cursor: string): Position {
  try {
    const [, page, key] = /^(\d{0,20}):(.+)$/.exec(atob(cursor.replaceAll("-", "+").replaceAll("_", "/")))!;
    return { key: decodeURIComponent(key), page: page || undefined };
  } catch {
    throw new Error("the cursor is invalid: pass the `cursor` of the previous listing");
  }
}

function pageOf(bucket: string, page: string | undefined): { keys: string[]; cursor?: bigint } {
  const handle = call(() => open(bucket));
  try {
    return call(() => handle.listKeys(page === undefined ? undefined : BigInt(page)));
  } finally {
    release(handle);
  }
}

export function* keysOf(bucket: string, prefix: string, after: Position = { key: "" }): Generator<Position> {
  const [first, last] = [inByteOrder(prefix), inByteOrder(after.key)];
  const isEarlier = (key: string) => inByteOrder(key) < first || inByteOrder(key) <= last;
  let { page } = after;
  let listed;
  try {
    listed = pageOf(bucket, page);
  } catch (error) {
    // Another host does not know the cursor if its key has been deleted.
    if (page === undefined) throw error;
    listed = pageOf(bucket, (page = undefined));
  }
  for (; ; listed = pageOf(bucket, page)) {
    for (const key of isEarlier(listed.keys.at(-1) ?? "") ? [] : listed.keys) {
      if (isEarlier(key)) continue;
      if (!key.startsWith(prefix)) return;
      yield { key, page };
    }
    if (listed.cursor === undefined) return;
    page = `${listed.cursor}`;
  }
}

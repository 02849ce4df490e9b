// What all modules of the SDK share to call the host.
import { StoreError } from "./errors.ts";
import type { Link } from "./links.ts";

/** A string is stored as UTF-8. */
export type Data = string | ArrayBuffer | ArrayBufferView;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function toBytes(data: Data): Uint8Array {
  if (typeof data === "string") return encoder.encode(data);
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  if (data instanceof ArrayBuffer) return new Uint8Array(data);
  throw new TypeError(`expected a string or bytes, but got ${data === null ? "null" : typeof data}`);
}

/** Throws a `TypeError` if the bytes are not UTF-8. */
export const toText = (bytes: Uint8Array): string => decoder.decode(bytes);

/** Throws a `TypeError` for options that would have no effect, such as a misspelled one. */
export function checkOptions(options: object, known: readonly string[]): void {
  const wrong = typeof options === "object" ? Object.keys(options).find((key) => !known.includes(key)) : typeof options;
  if (wrong !== undefined) throw new TypeError(`expected the options { ${known.join(", ")} }, but got ${wrong}`);
}

/** Releases a handle of the host. */
export function release(handle: object): void {
  (handle as Disposable)[Symbol.dispose]();
}

type Payload =
  string | { tag: string; val?: string | { kind: string; message: string } } | { statement?: number; cause: Payload };

const MESSAGES: Record<string, string> = {
  busy: "the database is busy, or the transaction conflicts with another transaction (see the provider's `isolation`)",
  "deadline-exceeded": "the statement did not finish in time",
  "may-have-committed": "the connection was lost, so it is unknown whether the change was committed",
  "no-such-store": "the actor has no link to this store, or the name of the bucket is invalid",
  "access-denied": "the actor may not use this store",
};

export function errorOf(payload: Payload | undefined): StoreError {
  if (payload === undefined) return new StoreError("the host has refused, probably because too many objects are open");
  if (typeof payload === "string") return new StoreError(payload);
  if ("cause" in payload) {
    const { statement } = payload;
    const { message, code, constraint } = errorOf(payload.cause);
    const place = statement === undefined ? "" : `the statement at index ${statement} of the batch failed: `;
    return Object.assign(new StoreError(place + message, code, constraint), { statement });
  }
  const { tag, val } = payload;
  if (typeof val === "object" && "message" in val) return new StoreError(val.message, tag, val.kind);
  const detail = typeof val === "object" ? (val as { toDebugString(): string }).toDebugString() : val;
  return new StoreError(detail ?? MESSAGES[tag] ?? tag, tag);
}

/** Calls the host, through `link` if there is one. The failure of the interface becomes a `StoreError`. */
export function call<T>(action: () => T, link?: Link, interfaces: readonly string[] = []): T {
  try {
    return link ? link.use(interfaces, action) : action();
  } catch (error) {
    throw error instanceof Error && "payload" in error ? errorOf(error.payload as Payload) : error;
  }
}

/** Runs `warmer` at the end of the build, while imports return zeros. That initializes the bindings that it uses. */
export function warm(warmer: () => void): void {
  (globalThis as { $weft?: { warmers: (() => void)[] } }).$weft?.warmers.push(warmer);
}

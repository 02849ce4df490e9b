// The objects that an R2 bucket returns, and the conditions and ranges that its methods accept.

/** The entry of an object in the index. */
export interface Entry {
  keyHash: string;
  version: string;
  size: number;
  uploadedMs: number;
  /** Each checksum is hexadecimal. `md5` is always present, and is the ETag. */
  checksums: Record<string, string>;
  httpMetadata: Record<string, string>;
  customMetadata: Record<string, string>;
}

export type Condition =
  | Headers
  | {
      etagMatches?: string;
      etagDoesNotMatch?: string;
      uploadedBefore?: Date;
      uploadedAfter?: Date;
      secondsGranularity?: boolean;
    };
export type Range = { offset: number; length: number };
export type WantedRange = Headers | (Partial<Range> & { suffix?: number });

const HEADERS = Object.entries({
  contentType: "content-type",
  contentLanguage: "content-language",
  contentDisposition: "content-disposition",
  contentEncoding: "content-encoding",
  cacheControl: "cache-control",
  cacheExpiry: "expires",
});

export function httpMetadataOf(given: Headers | Record<string, unknown>): Entry["httpMetadata"] {
  const pairs = HEADERS.map(([key, header]) => [key, given instanceof Headers ? given.get(header) : given[key]]);
  return Object.fromEntries(
    pairs.flatMap(([key, value]) =>
      value === undefined || value === null ? [] : [[key, value instanceof Date ? value.toISOString() : `${value}`]],
    ),
  );
}

/** Each listed ETag keeps its `W/` and loses its quotes. */
function partsOf(condition: Condition): {
  same?: string[];
  other?: string[];
  before: number;
  after: number;
  stepMs: number;
} {
  if (condition instanceof Headers) {
    const tags = (name: string) =>
      condition
        .get(name)
        ?.split(",")
        .map((tag) => tag.trim().replaceAll('"', ""));
    const time = (name: string) => Date.parse(condition.get(name) ?? "");
    return {
      same: tags("if-match"),
      other: tags("if-none-match"),
      before: time("if-unmodified-since"),
      after: time("if-modified-since"),
      stepMs: 1000,
    };
  }
  const [same, other] = [condition.etagMatches, condition.etagDoesNotMatch].map((tag) => {
    if (tag?.startsWith('"')) throw new TypeError(`Conditional ETag should not be wrapped in quotes (${tag}).`);
    return tag === undefined ? undefined : [tag];
  });
  return {
    same,
    other,
    before: Number(condition.uploadedBefore),
    after: Number(condition.uploadedAfter),
    stepMs: condition.secondsGranularity ? 1000 : 1,
  };
}

/** As in HTTP, a condition on the ETag replaces the corresponding condition on the time. */
export function holds(condition: Condition | undefined, entry: Entry | undefined): boolean {
  const { same, other, before, after, stepMs } = partsOf(condition ?? {});
  if (!entry) return !same && Number.isNaN(after);
  const { md5 } = entry.checksums;
  const compared = (ms: number) => Math.floor(entry.uploadedMs / stepMs) - Math.floor(ms / stepMs);
  const isSame = same ? same.includes("*") || same.includes(md5) : !(compared(before) >= 0);
  return isSame && (other ? !["*", md5, `W/${md5}`].some((tag) => other.includes(tag)) : !(compared(after) <= 0));
}

/** A header that is invalid or has several ranges selects the whole object. */
export function rangeOf(wanted: WantedRange | undefined, size: number): Range {
  if (wanted instanceof Headers) {
    const [, first, last] = /^\s*bytes\s*=\s*(\d*)\s*-\s*(\d*)\s*$/i.exec(wanted.get("range") ?? "") ?? [];
    const [offset, length] = [Number(first), last ? Number(last) - Number(first) + 1 : size];
    if (first) return rangeOf(offset < size && length > 0 ? { offset, length } : undefined, size);
    return rangeOf(Number(last) > 0 ? { suffix: Number(last) } : undefined, size);
  }
  if (!wanted) return { offset: 0, length: size };
  const { suffix, offset = Math.max(0, size - (suffix ?? size)), length = size - offset } = wanted;
  if (![offset, length, suffix ?? 0].every(Number.isInteger) || Math.min(offset, wanted.length ?? 0, suffix ?? 0) < 0)
    throw new RangeError("the numbers of a range must be whole, and must not be negative");
  if (suffix !== undefined && (wanted.offset ?? wanted.length) !== undefined)
    throw new TypeError("a range with a suffix cannot have an offset or a length");
  if (offset > size || length <= 0) throw new Error("get: The requested range is not satisfiable (10039)");
  return { offset, length: Math.min(length, size - offset) };
}

const bytesOf = (hex: string): ArrayBuffer =>
  Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16)).buffer;

/** Each character of a header is one byte, so text beyond Latin-1 is sent as UTF-8, as workerd does. */
const headerValue = (text: string): string =>
  /[^\0-\xff]/.test(text) ? String.fromCharCode(...new TextEncoder().encode(text)) : text;

export class R2Object {
  declare readonly httpMetadata: Record<string, string | Date>;

  constructor(
    key: string,
    { version, size, uploadedMs, checksums, httpMetadata, customMetadata }: Entry,
    range?: Range,
  ) {
    const digests = Object.fromEntries(Object.entries(checksums).map(([name, hex]) => [name, bytesOf(hex)]));
    const { cacheExpiry } = httpMetadata;
    // The members have the order in which workerd writes them as JSON.
    Object.assign(this, {
      ...{ storageClass: "Standard", range, customMetadata },
      httpMetadata: { ...httpMetadata, ...(cacheExpiry && { cacheExpiry: new Date(cacheExpiry) }) },
      uploaded: new Date(uploadedMs),
      checksums: Object.defineProperty(digests, "toJSON", { value: () => checksums }),
      ...{ httpEtag: `"${checksums.md5}"`, etag: checksums.md5, size, version, key },
    });
  }

  writeHttpMetadata(headers: Headers): void {
    for (const [key, header] of HEADERS) {
      const value = this.httpMetadata[key];
      if (value !== undefined) headers.set(header, value instanceof Date ? value.toUTCString() : headerValue(value));
    }
  }
}

export class R2ObjectBody extends R2Object {
  readonly #content: Response;

  constructor(key: string, entry: Entry, range: Range, body: BodyInit) {
    super(key, entry, range);
    this.#content = new Response(body);
  }

  get body(): ReadableStream | null {
    return this.#content.body;
  }
  get bodyUsed(): boolean {
    return this.#content.bodyUsed;
  }
  arrayBuffer(): Promise<ArrayBuffer> {
    return this.#content.arrayBuffer();
  }
  bytes(): Promise<Uint8Array> {
    return this.#content.bytes();
  }
  text(): Promise<string> {
    return this.#content.text();
  }
  json(): Promise<unknown> {
    return this.#content.json();
  }
  async blob(): Promise<Blob> {
    return new Blob([await this.arrayBuffer()], { type: `${this.httpMetadata.contentType ?? ""}` });
  }
}

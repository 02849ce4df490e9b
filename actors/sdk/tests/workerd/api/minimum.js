// The probes of WinterTC's minimum common API that probes.js does not have. Only `WebAssembly` is left out.
import { each, outcome, pause, streamOf } from "./probes.js";

const BODY = "body bodyUsed arrayBuffer blob bytes formData json text clone headers url";
const LIST = "append delete get has set entries keys values forEach";
const PAIR = "readable writable";
const READER = "cancel closed read releaseLock";

function controllerOf(Stream, options) {
  let controller;
  new Stream({ ...options, start: (given) => void (controller = given) });
  return controller;
}

const keyOf = (raw = Uint8Array.of(1)) =>
  crypto.subtle.importKey("raw", raw, { name: "HMAC", hash: "SHA-256" }, false, ["sign", "verify"]);
const byobRequest = () =>
  new Promise((resolve) =>
    new ReadableStream({ type: "bytes", pull: (to) => resolve(to.byobRequest) })
      .getReader({ mode: "byob" })
      .read(new Uint8Array(1))
      .catch(() => {}),
  );

/** Each interface with a function that returns an instance, its members, and its static members. */
const INTERFACES = {
  AbortController: [() => new AbortController(), "abort signal"],
  AbortSignal: [() => new AbortController().signal, "aborted onabort reason throwIfAborted", "abort any timeout"],
  Blob: [() => new Blob(["a"]), "arrayBuffer bytes size slice stream text type"],
  ByteLengthQueuingStrategy: [() => new ByteLengthQueuingStrategy({ highWaterMark: 1 }), "highWaterMark size"],
  CompressionStream: [() => new CompressionStream("gzip"), PAIR],
  CountQueuingStrategy: [() => new CountQueuingStrategy({ highWaterMark: 1 }), "highWaterMark size"],
  Crypto: [() => crypto, "getRandomValues randomUUID subtle"],
  CryptoKey: [keyOf, "algorithm extractable type usages"],
  CustomEvent: [() => new CustomEvent("a", { detail: 1 }), "detail"],
  DecompressionStream: [() => new DecompressionStream("gzip"), PAIR],
  DOMException: [() => new DOMException("a"), "code message name"],
  ErrorEvent: [() => new ErrorEvent("a", { error: 1 }), "colno error filename lineno message"],
  Event: [
    () => new Event("a"),
    "bubbles cancelable composed composedPath defaultPrevented eventPhase isTrusted preventDefault stopImmediatePropagation stopPropagation timeStamp type",
  ],
  EventTarget: [() => new EventTarget(), "addEventListener dispatchEvent removeEventListener"],
  File: [() => new File(["a"], "b"), "lastModified name slice text"],
  FormData: [() => new FormData(), `${LIST} getAll`],
  Headers: [() => new Headers(), `${LIST} getSetCookie`],
  MessageChannel: [() => new MessageChannel(), "port1 port2"],
  MessageEvent: [() => new MessageEvent("a", { data: 1 }), "data lastEventId ports source"],
  MessagePort: [() => new MessageChannel().port1, "close onmessage postMessage start"],
  Performance: [() => performance, "now timeOrigin toJSON"],
  ReadableByteStreamController: [
    () => controllerOf(ReadableStream, { type: "bytes" }),
    "byobRequest close desiredSize enqueue error",
  ],
  ReadableStream: [() => streamOf("a"), "cancel getReader locked pipeThrough pipeTo tee values", "from"],
  ReadableStreamBYOBReader: [() => new Blob(["a"]).stream().getReader({ mode: "byob" }), READER],
  ReadableStreamBYOBRequest: [byobRequest, "respond respondWithNewView view"],
  ReadableStreamDefaultController: [() => controllerOf(ReadableStream), "close desiredSize enqueue error"],
  ReadableStreamDefaultReader: [() => streamOf("a").getReader(), READER],
  Request: [() => new Request("http://a.test/"), `${BODY} integrity keepalive method redirect signal`],
  Response: [() => new Response("1"), `${BODY} ok redirected status statusText type`, "error json redirect"],
  SubtleCrypto: [() => crypto.subtle, "digest importKey sign verify"],
  TextDecoder: [() => new TextDecoder(), "decode encoding fatal ignoreBOM"],
  TextDecoderStream: [() => new TextDecoderStream(), `${PAIR} encoding fatal ignoreBOM`],
  TextEncoder: [() => new TextEncoder(), "encode encodeInto encoding"],
  TextEncoderStream: [() => new TextEncoderStream(), `${PAIR} encoding`],
  TransformStream: [() => new TransformStream(), PAIR],
  TransformStreamDefaultController: [() => controllerOf(TransformStream), "desiredSize enqueue error terminate"],
  URL: [
    () => new URL("http://a.test/"),
    "hash host hostname href origin password pathname port protocol search searchParams toJSON username",
    "canParse parse",
  ],
  URLPattern: [
    () => new URLPattern({ pathname: "/:a" }),
    "exec hash hasRegExpGroups hostname password pathname port protocol search test username",
  ],
  URLSearchParams: [() => new URLSearchParams("a=1"), `${LIST} getAll size sort toString`],
  WritableStream: [() => new WritableStream(), "abort close getWriter locked"],
  WritableStreamDefaultController: [() => controllerOf(WritableStream), "error signal"],
  WritableStreamDefaultWriter: [
    () => new WritableStream().getWriter(),
    "abort close closed desiredSize ready releaseLock write",
  ],
  Object: [() => globalThis, "atob btoa clearInterval clearTimeout console navigator self structuredClone"],
};

function unusualValues() {
  const detached = new Uint8Array(4);
  detached.buffer.transfer();
  return [
    undefined,
    null,
    -1,
    2 ** 53,
    "",
    "\ud800",
    Symbol(),
    {},
    [null],
    [[]],
    () => {},
    detached,
    [detached],
    new DataView(new ArrayBuffer(1)),
    new Blob([]),
  ];
}

/** Any outcome is right, except for a trap. */
function attempt(action) {
  try {
    action()?.catch?.(() => {});
  } catch {
    // Most of these calls are wrong.
  }
}

/** Returns the type of each member, after it has used each member with unusual arguments and receivers. */
async function members(name, create, names, statics = "") {
  const [Kind, types] = [globalThis[name], {}];
  for (const [member, owner] of [
    ...names.split(" ").map((member) => [member, create]),
    ...statics.split(" ").map((member) => [member, () => Kind]),
  ]) {
    const instance = await owner();
    types[member] = typeof instance[member];
    for (const value of unusualValues()) {
      for (const args of [[value], ["a", value], [value, value, value]])
        attempt(() => (member ? instance[member](...args) : new Kind(...args)));
      for (const receiver of [value, Kind.prototype]) attempt(() => instance[member].call(receiver, "a"));
      attempt(() => Reflect.get(instance, member, value));
      if (name === "URL" && types[member] === "string") attempt(() => (instance[member] = value));
    }
    attempt(() => Kind.prototype[member]);
  }
  const instance = await create();
  attempt(() => name === "Object" || structuredClone(instance));
  return [instance instanceof Kind, name === "Object" || Object.prototype.toString.call(instance), types];
}

const textOf = (stream) => new Response(stream).text();
const hex = (buffer) => new Uint8Array(buffer).toHex();
const nextEvent = (type, cause) =>
  new Promise(
    (resolve) => (addEventListener(type, (event) => (event.preventDefault(), resolve(event)), { once: true }), cause()),
  );

const uses = {
  base64: () =>
    each(["", "é", "€", " YQ ", "YQ=", "YR==", "Y", null], (text) => each([btoa, atob], (convert) => convert(text))),
  async blobs() {
    const blob = new Blob(["é", Uint8Array.of(65, 66).subarray(1), new Blob(["c"]), 1, "🧶"], { type: "Text/Plain" });
    const file = new File([blob], "a/é", { lastModified: 5 });
    const slices = await each([[], [2], [-4], [3, 2], [1, 99, "a/b"], [undefined, 2], [NaN, -1]], async (args) => [
      blob.slice(...args).type,
      hex(await blob.slice(...args).bytes()),
    ]);
    return [
      blob.type,
      slices,
      file.name,
      file.lastModified,
      file.size,
      await textOf(file.stream()),
      await new Blob(["a\0b"]).text(),
      new Blob().size,
    ];
  },
  async blobsKeepTheirBytes() {
    const given = Uint8Array.of(97, 98);
    const blob = new Blob([given]);
    given[0] = (await blob.bytes())[1] = new Uint8Array(await blob.slice(1).arrayBuffer())[0] = 0;

    const form = new FormData();
    form.append("a", new File([blob], "first", { type: "a/b" }), "second");
    const file = (await new Response(form).formData()).get("a");
    (await file.stream().getReader().read()).value.fill(0);
    return [await blob.text(), await file.text(), file.name, file.type, file instanceof Blob];
  },
  async blobsOfPieces() {
    const parts = ["a", "b", "c"].map((letter) => new Blob([letter.repeat(20_000)]));
    const blob = new Blob(parts);
    const sent = await new Response(blob.slice(19_999, -19_999)).text();
    return [blob.size, sent.length, sent.at(0), sent.at(-1), await blob.slice(39_999, 40_001).text()];
  },
  async byteReaders({ request }) {
    const [reader, pieces] = [request.body.getReader({ mode: "byob" }), []];
    for (let next; !(next = await reader.read(new Uint8Array(3))).done;) pieces.push(hex(next.value));
    return pieces;
  },
  clones() {
    const cycle = { map: new Map([[1, new Set([2])]]), date: new Date(0), error: new RangeError("a"), pattern: /a/g };
    const [copy, buffer] = [structuredClone(Object.assign(cycle, { cycle })), new ArrayBuffer(2)];
    const moved = structuredClone(buffer, { transfer: [buffer] });
    return [
      copy.cycle === copy,
      [...copy.map.get(1)],
      copy.date,
      `${copy.error} ${copy.pattern}`,
      buffer.byteLength,
      moved.byteLength,
    ];
  },
  surrogateInBlob: async () => hex(await new Blob(["\ud800"]).bytes()),
  nameOfBlob: (_, form = new FormData()) => (form.set("a", new Blob([])), form.get("a").name),
  uncloneable: () =>
    each([() => {}, Symbol(), Promise.resolve(), new WeakMap(), new TextEncoder()], (value) => structuredClone(value)),
  compression: () =>
    each(["gzip", "deflate", "deflate-raw", "other"], async (format) => {
      const bytes = await new Response(
        streamOf("é".repeat(50_000), "", "b").pipeThrough(new CompressionStream(format)),
      ).bytes();
      const inputs = [
        [bytes.slice(0, 5), bytes.slice(5)],
        [bytes.slice(0, -9)],
        [bytes.slice(), "more"],
        ["not compressed"],
      ];
      return each(
        inputs,
        async (pieces) => (await textOf(streamOf(...pieces).pipeThrough(new DecompressionStream(format)))).length,
      );
    }),
  damagedCompression: () =>
    each(["gzip", "deflate", "deflate-raw"], async (format) => {
      const text = Array.from({ length: 40 }, (_, at) => at ** 3).join();
      const bytes = await new Response(streamOf(text).pipeThrough(new CompressionStream(format))).bytes();
      const cut = Array.from(bytes, (_, at) => bytes.slice(0, at + 1));
      // Raw data has no checksum.
      const changed = format === "deflate-raw" ? [] : [-20, -8, -5, -1].map((at) => bytes.with(at, ~bytes.at(at)));
      const accepted = await each([...cut, ...changed], (input) =>
        textOf(streamOf(input).pipeThrough(new DecompressionStream(format))),
      );
      return accepted.filter((result) => result !== "throws TypeError");
    }),
  console: () =>
    "assert clear count countReset debug dir error group groupEnd info log table time timeEnd timeLog trace warn"
      .split(" ")
      .map((name) => console[name]("a")),
  async crypto() {
    const [key, data] = [await keyOf(), Uint8Array.of(2)];
    const signature = await crypto.subtle.sign("HMAC", key, data);
    const digests = await each(["SHA-1", "sha-256", { name: "SHA-384" }, "SHA-512", "other"], async (name) =>
      hex(await crypto.subtle.digest(name, data)),
    );
    const random = await each(
      [new Uint8Array(0), new BigInt64Array(1), new Float32Array(1), new Uint8Array(65_537)],
      (array) => crypto.getRandomValues(array).length,
    );
    const checks = await each([signature, signature.slice(1), new ArrayBuffer(0)], (given) =>
      crypto.subtle.verify("HMAC", key, given, data),
    );
    return [hex(signature), checks, digests, random, crypto.randomUUID().length];
  },
  async ciphers() {
    const { subtle } = crypto;
    const [hkdf, gcm] = [
      { name: "HKDF", hash: "SHA-256", salt: Uint8Array.of(1), info: Uint8Array.of(2) },
      { name: "AES-GCM", length: 128, iv: new Uint8Array(12) },
    ];
    const base = await subtle.importKey("raw", Uint8Array.of(3), "HKDF", false, ["deriveBits", "deriveKey"]);
    const key = await subtle.deriveKey(hkdf, base, gcm, true, ["encrypt", "decrypt"]);
    const wrapping = await subtle.generateKey(gcm, false, ["wrapKey", "unwrapKey"]);
    const copy = await subtle.unwrapKey(
      "raw",
      await subtle.wrapKey("raw", key, wrapping, gcm),
      wrapping,
      gcm,
      gcm,
      true,
      ["decrypt"],
    );
    const sealed = await subtle.encrypt(gcm, key, Uint8Array.of(4));
    return [
      sealed,
      await subtle.decrypt(gcm, copy, sealed),
      await subtle.exportKey("raw", copy),
      await subtle.deriveBits(hkdf, base, 64),
    ].map(hex);
  },
  decoders: () =>
    each(
      [
        [],
        [undefined, undefined],
        ["latin1"],
        ["utf-16le"],
        ["shift_jis"],
        ["other"],
        ["utf-8", { fatal: true }],
        ["utf-8", { ignoreBOM: true }],
      ],
      (args) => {
        const decoder = new TextDecoder(...args);
        const bytes = Uint8Array.of(0xef, 0xbb, 0xbf, 0x41, 0xc3, 0xa9);
        return each(
          [
            [bytes],
            [bytes],
            [bytes.slice(3, 5), { stream: true }],
            [bytes.slice(5)],
            [undefined],
            [Uint8Array.of(0xff)],
            [bytes.buffer],
          ],
          (given) => decoder.decode(...given),
        );
      },
    ),
  async encoders() {
    const [encoder, target] = [new TextEncoder(), new Uint8Array(4)];
    const pieces = ReadableStream.from(["a\ud83e", "\uddf6", "\ud83e"])
      .pipeThrough(new TextEncoderStream())
      .pipeThrough(new TextDecoderStream());
    return [
      await each([undefined, null, "", "\ud800", 1], (text) => hex(encoder.encode(text))),
      encoder.encodeInto("é🧶", target),
      (await Array.fromAsync(pieces)).join(""),
    ];
  },
  exceptions: () =>
    each([[], ["a", "AbortError"], [undefined, undefined], [1, "Other"]], (args) =>
      ((error) => [`${error}`, error.code, error instanceof Error])(new DOMException(...args)),
    ),
  async errorEvents() {
    const { error, constructor } = await nextEvent("error", () => reportError(new RangeError("a")));
    return [`${error}`, constructor.name];
  },
  async rejectionEvents() {
    const event = await Promise.race([nextEvent("unhandledrejection", () => Promise.reject("a")), pause(200)]);
    return [event instanceof PromiseRejectionEvent, event?.reason, event?.promise instanceof Promise];
  },
  eventHandlers: () => ["onerror", "onunhandledrejection", "onrejectionhandled"].map((name) => name in globalThis),
  forms() {
    const form = new FormData();
    for (const args of [
      ["a", 1],
      ["blob", new Blob(["x"])],
      ["a", new File([], "f")],
      ["c", new Blob([]), "named"],
      ["é\0", "\0"],
      ["d", ""],
      ["d", ""],
    ])
      form.append(...args);
    form.set("d", "last");
    return [
      Array.from(form, ([name, value]) => [name, value.name ?? value]),
      form.getAll("a").length,
      form.get("none"),
    ];
  },
  async messages() {
    const [{ port1, port2 }, sent, received] = [new MessageChannel(), { a: 1 }, []];
    port1.postMessage(sent);
    sent.a++;
    port1.postMessage(sent);
    port2.onmessage = ({ data }) => received.push(data);
    return [received.length, await pause(20), received];
  },
  patterns: () => new URLPattern({ pathname: "/books/:id(\\d+)/*" }).exec("http://a.test/books/7/a/b").pathname,
  queries: () =>
    each(
      [
        "?b=1&a=%zz+%C3%A9&b=2&&c",
        { b: 1, "é ": "&" },
        [["b", "2"]],
        [["a"]],
        undefined,
        new URLSearchParams("b=2"),
        "b=%00&%ff",
        new Map([["b", "\ud800"]]),
      ],
      (init) => {
        const query = new URLSearchParams(init);
        const before = [[...query], query.has("b", "2"), query.has("b", undefined), query.get("b"), query.size];
        query.delete("b", "1");
        query.sort();
        return [before, `${query}`];
      },
    ),
  urls: () =>
    each(
      [
        ["HTTP://Bücher.test:80/a/../é?é '#é`"],
        ["/a", undefined],
        ["http://a.test", undefined],
        ["../b", new URL("http://u:p@[::1]:81/a/")],
        ["http://0x7f.1"],
        ["mailto:a@b"],
        ["http://a b"],
        ["pg://u@h:1/d"],
        ["", "http://a.test/a?b#c"],
      ],
      (args) => {
        const url = new URL(...args);
        const before = [url.href, url.origin, url.host, url.pathname, URL.canParse(...args)];
        url.searchParams.append("k", "a b");
        Object.assign(url, { port: "8080x", hash: "", protocol: "https", username: "é" });
        return [
          before,
          url.href,
          ((url.search = "z=1"), [...url.searchParams]),
          ((url.href = "http://b.test/?y"), [...url.searchParams]),
        ];
      },
    ),
  invalidHref: () => outcome(() => (new URL("http://a.test").href = "no URL")),
  async writers() {
    const seen = [];
    const writer = new WritableStream(
      { start: ({ signal }) => (signal.onabort = () => seen.push(signal.reason)), write: (chunk) => seen.push(chunk) },
      new CountQueuingStrategy({ highWaterMark: 2 }),
    ).getWriter();
    await writer.write(writer.desiredSize);
    await writer.abort("aborted");
    await new TransformStream({ cancel: (reason) => void seen.push(reason) }).readable.cancel("cancelled");
    return [seen, await outcome(() => writer.closed)];
  },
};

export const minimum = Object.fromEntries([
  ...Object.entries(INTERFACES).map(([name, parts]) => [`members.${name}`, () => members(name, ...parts)]),
  ...Object.entries(uses).map(([name, use]) => [`uses.${name}`, use]),
]);

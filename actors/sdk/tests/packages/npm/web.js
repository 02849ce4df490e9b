// Uses the APIs that the build adds to the engine. The answers must be the same on Weft and on Node.
import assert from "node:assert";
import { AsyncLocalStorage } from "node:async_hooks";
import nodeCrypto from "node:crypto";
import { channel, subscribe } from "node:diagnostics_channel";
import { EventEmitter, on } from "node:events";
import { isIP } from "node:net";
import { EOL } from "node:os";
import path from "node:path";
import querystring from "node:querystring";
import { Readable } from "node:stream";
import consumers from "node:stream/consumers";
import { setTimeout as wait } from "node:timers/promises";
import url from "node:url";
import { format, inspect, isDeepStrictEqual, promisify } from "node:util";
import zlib from "node:zlib";

// These keys were generated for this test.
export const RSA = {
  kty: "RSA",
  n: "xwYhsrCp13w0GotJ4HDptDy-37mGOqEW2UMmPYc4D7DNAT5EfCUnOCG3UJizpqzboh0EMCHUNreJRS8y5xlr3Bg3UZpq4XEPXp_ueMCdok5_pBrAnI_50izSh4HxqbvtHK86dyCsQjDfReleTRa2S6GwEcuJjDGSm949eIdyBB-mbPb9HTA5_nvJOIzEcO-1DqeS5B_7Nt_dG3tcQ2uq5i6dHNjG-jBMp-RDIrXLmebIDSm5vzmMnSaguXhhpZifIASb-NDDM1WU9nRhLE26VMM5Svh6QPu2Df9qEqRwGXntZKKmW8ApErevLdTGqaaJRHVTctKqfo-6WeBVFq0JTQ",
  e: "AQAB",
  d: "HPoxkdjTAcLduzeoi_skq89kYyKZ_pNRxlRWjwLPEMnHL3Und4PZT_zoud1h2tS0LchXwcJLKaRTYjVbDfbPk34bH9CB200g1cAncoFo8ibHwtb6UFFOKGHKTVyIGRR5k4GX25xwODrxZzZxOnwiEqT6A71Ey5q0I-mZvaDK4vqOifHbRKmIyQBcqhovNQJdrruLiXClCR0hkhQbtpP3XZQYSJIbefCg-H2GZ4AQceAqvGPsZLok8mg0ieKfQqmpQOEYPKflpmOwPRArhRMXrDHsESl4taVCrrx8xXyu5oP6urwzLtfvqZLgH858lmnN5sgVEQY0cxMr55sA1czPgQ",
  p: "_hMBLtdWRpFlWEP-BJVPHKEG5eV5Bqne2HrZBHkOBTHrKDISbKBtwX0EDm7vkvr99H3DPQdPEbi5y2Z84Ahn36iwCLOmIXjPAEdeZTmsPFLGfPpcbqLaZNysVXeRDwUUQbLqZx0Ql877RlPIYmX7v8snYWw9MC8v1oqh4eRI_TE",
  q: "yIhPRiE8RCqTQfBZfG6bUYRmLo0bpcm9ZCi33XySLfPqcU3eqJT-uRF7hTb0UH_8gJc3dlDTTwoP0cfDgsKQotoofhUIOqUUmGt3aRuAXZBnuL6Q8RS2zFY1or7Fx7HAQ8tKFyJ8T5nXg8T_jpNyAkgMHJmgAj5t0IaRO1FcVt0",
  dp: "s5HdAS0ihgeW-BY9_yFD47kPdgaETihbHudcYGPqe9N3H1acXPfZ-qmP51-SpXANcvI7vfNfd-f2MILD-VcXiyTfHZdS8E9BBjJqzeJAD_Z04LnWAD_LWQP6LQGvnUz6ryBzuOL66kBYqbDnbFwl3L0JnTpx2I9RITGkDlJZH9E",
  dq: "SDWFTjyDhgxKsHDK2Fq_xQ_G97ZKIV3Ou_VJmBDWVoPBhQFETzIvsxaPgv2x5hbgJrHM_-bE4G5AGgsz5K8JBAtIj3YlW3C8RNJV0lxb0dVA9C5y5MzPsi7M64iEkY75K7BVQpVhbAx6pXFXkNCZOicVbWsISiaOxoreWxzGAmU",
  qi: "goSHWbXDaeUydMMFWfz-Knn1ZKYZhFkf5yHETeVM1t-aAixSoK-zSwjGmP02-Gq76olPa9Xhj16wAWBaKpDi9_Dj0jDmLA-rrIwEkCnAnCjmCtIBpt3WOQtwN7MAdqHnrclzxGiGaX4uSxq1QWFjLBKuDMohNyLTGLKLG5sDZE4",
  kid: "a",
  alg: "RS256",
};
const PKCS8 = {
  "P-256":
    "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgyRi7eYRVyt+sO6x5JAXPIwgMseJ18292wrRo52TKihmhRANCAAQTcNDltcJdE6WzxmZzFqYcxFjQdFCnIK3yJvjvVJkU806c4Ls7WTws8tUvuA6ePJteaVhdvyncapBGqKgrzItZ",
  "P-384":
    "MIG2AgEAMBAGByqGSM49AgEGBSuBBAAiBIGeMIGbAgEBBDD2GQD3tDaSjEk97ODu2+kvfxxH5FRdJdeGVa2CGjL8RLPri/MEfPucnlEoA/rqVwuhZANiAASC1nQfFXQ3qxcQYZh69aQfjOGNjsVBttYnF9f9GYu9T5UiJ+nVpOlSeOIKqk5PmKSPjnk5kl+U4BZ0oM9I1+0NPbAx48abbA4KKNb0uQjI8WvlZ0etwvzhIE8e+bp7684=",
  "P-521":
    "MIHuAgEAMBAGByqGSM49AgEGBSuBBAAjBIHWMIHTAgEBBEIAYvh2R9TSdwNd1J3IcU6I6owhnyAKaGDs5gmqlaxOn9hUEE0tNLmpz4V6CpPwK9yY8AX/mQCxA9OYmXnxCW9YY0ChgYkDgYYABAFRSWGdcGPtwfAiltGgCNdyVs0VC3e66u8PkXR6YbWawsak5Q2HTiKLR8P4w5fvpWcim4V4zU4haDfHNwJEbzymwgDLoCjmG4AFaPSY2gM2IlmFHNisnDjaYDZA/+RjpmvbJKBw5aMC17+b2bzS1mqheVFssitjcH8YEaUSM0rCu5qhtw==",
  Ed25519: "MC4CAQAwBQYDK2VwBCIEID4zrGQ4uoPffYfeUwQC64yT5ppQYRWVwhcG9d0iX/ct",
};

const { subtle } = crypto;
const hex = (bytes) => Buffer.from(bytes).toString("hex");
const bytes = (len, value = 1) => new Uint8Array(len).fill(value);
const failure = (promise) =>
  promise.then(
    () => "no failure",
    ({ name }) => name,
  );
const sorted = (object) =>
  Object.entries(object)
    .filter(([name]) => name !== "alg")
    .sort();

async function collected(items) {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

export const web = {
  async decoding() {
    const of = (...values) => new Response(Uint8Array.from(values), { headers: { "content-type": "a/b" } });
    return [await of(99, 233, 0, 255).text(), await of(239, 187, 191, 49).json(), (await of(1).blob()).type];
  },
  assert: () => failure(Promise.resolve().then(() => assert.deepStrictEqual([1], [2]))),
  querystring: () => querystring.parse("a=100%&b=%C3%A9+%26%2B&b=%E9&c"),
  abort: () => [AbortSignal.abort().reason.name, AbortSignal.abort("why").reason],
  async clone() {
    const response = new Response("é", { status: 201, headers: { a: "b" } });
    const [first, second] = [response.clone(), response.clone()];
    return [
      first.status,
      first.headers.get("a"),
      await first.text(),
      await response.text(),
      await second.text(),
      response.bodyUsed,
    ];
  },
  async formData() {
    const form = new FormData();
    form.append('text "é"', "a\r\n--b é");
    form.append("file", new File([Uint8Array.of(72, 0, 255)], "é.bin", { type: "image/png" }));
    const sent = new Response(form);
    const read = await new Response(await sent.arrayBuffer(), { headers: sent.headers }).formData();
    return [read.get('text "é"'), read.get("file").name, hex(await read.get("file").arrayBuffer())];
  },
  async fetch({ server }) {
    const post = { method: "POST", body: "é", headers: { "x-a": "1" } };
    const answers = [];
    for (const status of [301, 302, 303, 307, 308]) {
      const response = await fetch(`${server}/redirect/${status}`, post);
      answers.push(response.redirected, response.url.replace(server, ""), await response.json());
    }
    const manual = await fetch(new Request(`${server}/redirect/302`, { redirect: "manual" }));
    const failures = [
      failure(fetch(`${server}/loop`)),
      failure(fetch(`${server}/redirect/302`, { redirect: "error" })),
    ];
    return [answers, manual.status, await (await fetch(`${server}/gzip`)).text(), await Promise.all(failures)];
  },
  async streams() {
    const parts = ReadableStream.from(["a\ud83d", "\ude42"]).pipeThrough(new TextEncoderStream());
    const split = ReadableStream.from([Uint8Array.of(0xc3), Uint8Array.of(0xa9)]).pipeThrough(new TextDecoderStream());
    return [(await collected(parts)).map(hex), await collected(split)];
  },
  text: () => [
    ["NFC", "NFD", "NFKC"].map((form) => "ﬁé한".normalize(form)),
    "aÄ1_ж 🙂".match(/[\p{L}\d]+|\P{ASCII}/gu),
    new RegExp("^\\p{Script=Greek}+$", "u").test("αβ"),
    [URL.canParse("a"), URL.canParse("a", "http://b")],
  ],
  intl: () => [
    (1234567.891).toLocaleString("de-DE"),
    (1234.5).toLocaleString(),
    new Intl.NumberFormat("fr", { style: "currency", currency: "EUR" }).format(1234.5),
    new Date(17e11).toLocaleDateString("de-DE", { dateStyle: "long", timeZone: "Asia/Tokyo" }),
    new Intl.RelativeTimeFormat("de", { numeric: "auto" }).format(-1, "day"),
    new Intl.ListFormat("en").format(["a", "b", "c"]),
    new Intl.PluralRules("pl").select(3),
  ],
  async ciphers() {
    const answers = [];
    for (const params of [
      { name: "AES-GCM", iv: bytes(12), additionalData: bytes(3) },
      { name: "AES-CBC", iv: bytes(16) },
      { name: "AES-CTR", counter: bytes(16), length: 64 },
    ]) {
      const key = await subtle.importKey("raw", bytes(32), params.name, true, ["encrypt", "decrypt"]);
      const sealed = await subtle.encrypt(params, key, bytes(40));
      answers.push(
        hex(sealed),
        hex(await subtle.decrypt(params, key, sealed)),
        await failure(subtle.decrypt(params, key, bytes(32, 9))),
      );
      answers.push(
        sorted(await subtle.exportKey("jwk", key)),
        key instanceof CryptoKey,
        await failure(subtle.sign("HMAC", key, sealed)),
      );
    }
    return answers;
  },
  async derivedKeys() {
    const answers = [];
    for (const params of [
      { name: "PBKDF2", iterations: 100_000 },
      { name: "HKDF", info: bytes(2) },
    ]) {
      const base = await subtle.importKey("raw", bytes(8), params.name, false, ["deriveKey"]);
      const key = await subtle.deriveKey(
        { ...params, hash: "SHA-256", salt: bytes(8) },
        base,
        { name: "HMAC", hash: "SHA-512" },
        false,
        ["sign"],
      );
      answers.push(hex(await subtle.sign("HMAC", key, bytes(1))), await failure(subtle.exportKey("raw", key)));
    }
    for (const params of [{ name: "ECDH", namedCurve: "P-256" }, { name: "X25519" }]) {
      const [a, b] = [
        await subtle.generateKey(params, false, ["deriveBits"]),
        await subtle.generateKey(params, false, ["deriveBits"]),
      ];
      const shared = async (own, other) =>
        hex(await subtle.deriveBits({ ...params, public: other.publicKey }, own.privateKey, 256));
      answers.push((await shared(a, b)) === (await shared(b, a)));
    }
    return answers;
  },
  async signatures() {
    const answers = [];
    for (const [namedCurve, der] of Object.entries(PKCS8)) {
      const params = { name: namedCurve === "Ed25519" ? namedCurve : "ECDSA", namedCurve, hash: "SHA-256" };
      const secret = await subtle.importKey("pkcs8", Buffer.from(der, "base64"), params, true, ["sign"]);
      const { kty, crv, x, y } = await subtle.exportKey("jwk", secret);
      const spki = await subtle.exportKey(
        "spki",
        await subtle.importKey("jwk", { kty, crv, x, y }, params, true, ["verify"]),
      );
      answers.push(hex(spki), hex(await subtle.exportKey("pkcs8", secret)));
      if (/384|521/.test(namedCurve)) continue;
      const [key, signature] = [
        await subtle.importKey("spki", spki, params, true, ["verify"]),
        await subtle.sign(params, secret, bytes(3)),
      ];
      answers.push(
        await subtle.verify(params, key, signature, bytes(3)),
        await subtle.verify(params, key, signature, bytes(4)),
      );
    }
    return answers;
  },
  context() {
    const storage = new AsyncLocalStorage();
    const thenable = () => ({ then: (resolve) => resolve(storage.getStore()) });
    const stream = () => new ReadableStream({ pull: (to) => to.enqueue(storage.getStore()) });
    return storage.run("a", async () => [
      await thenable(),
      await (async () => thenable())(),
      await Promise.resolve().then(thenable),
      (await stream().getReader().read()).value,
    ]);
  },
  async moreNodeModules() {
    const [emitter, packed, published] = [new EventEmitter(), zlib.gzipSync("é"), []];
    const events = on(emitter, "a");
    emitter.emit("a", 1);
    subscribe("a", (message) => published.push(message));
    channel("a").publish(1);
    return [
      [
        path.format({ name: "a", ext: "b" }),
        url.domainToASCII("Ü.de"),
        isDeepStrictEqual(new URL("a:1"), new URL("a:2")),
      ],
      [path.basename("a\\b"), EOL, published, (await events.next()).value, await wait(1, "later")],
      [inspect(new Map([[1n, new Set([Buffer.of(1)])]])), isDeepStrictEqual(new Set([1]), new Set([2]))],
      [url.parse("/a?b=1&b=2", true).query, url.fileURLToPath("file:///a%20b")],
      ["1.2.3.4", "1.2.3.04", "1.2.3.4.", "::1", "::1::"].map(isIP),
      await consumers.text(Readable.fromWeb(Readable.toWeb(Readable.from([packed, packed]))).pipe(zlib.createGunzip())),
      await promisify(zlib.gunzip)(packed.subarray(0, -3)).catch(({ code }) => code),
      `${zlib.inflateRawSync(zlib.deflateRawSync("raw"))} ${zlib.unzipSync(Buffer.concat([packed, packed]))}`,
    ];
  },
  async nodeModules() {
    const [storage, events] = [new AsyncLocalStorage(), []];
    const inside = (id, ms) =>
      storage.run(id, async () => (await new Promise((resolve) => setTimeout(resolve, ms)), storage.getStore()));
    new EventEmitter().on("a", (value) => events.push(value)).emit("a", 1);
    return [
      [await Promise.all([inside("a", 5), inside("b", 1)]), storage.getStore()],
      [Buffer.from("é?>", "utf8").toString("base64url"), Buffer.from("w6k_Pg", "base64url").toString()],
      [
        nodeCrypto.createHash("md5").update("é").digest("hex"),
        nodeCrypto.createHmac("sha256", "k").update("é").digest("base64"),
      ],
      [hex(await promisify(nodeCrypto.scrypt)("a", "b", 16)), hex(nodeCrypto.pbkdf2Sync("a", "b", 9, 8, "sha512"))],
      [events, path.join("/a", "../b", "c.txt"), format("%s=%d", "a", 1), await collected(Readable.from(["a", "b"]))],
    ];
  },
};

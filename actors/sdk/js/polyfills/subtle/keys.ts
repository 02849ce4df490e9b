// Imports, exports and generates the keys of `crypto.subtle`, except for RSA keys, which the engine handles.
import { ed25519, x25519 } from "@noble/curves/ed25519.js";
import { p256, p384, p521 } from "@noble/curves/nist.js";
import { sha1 } from "@noble/hashes/legacy.js";
import { sha256, sha384, sha512 } from "@noble/hashes/sha2.js";
import { type CHash, concatBytes, hexToBytes } from "@noble/hashes/utils.js";

/** The parameters of any algorithm. */
export interface Params {
  name: string;
  hash?: string | { name: string };
  length?: number;
  namedCurve?: string;
  iterations?: number;
  tagLength?: number;
  public?: CryptoKey;
  additionalData?: BufferSource;
  counter?: BufferSource;
  info?: BufferSource;
  iv?: BufferSource;
  salt?: BufferSource;
}

const NAMES = "AES-CBC AES-CTR AES-GCM AES-KW ECDH ECDSA Ed25519 HKDF HMAC PBKDF2 X25519".split(" ");
const HASHES: Record<string, CHash> = { "SHA-1": sha1, "SHA-256": sha256, "SHA-384": sha384, "SHA-512": sha512 };

/** Each curve with the length of its private keys, and the DER encoding of its algorithm's identifier. */
export const CURVES = {
  "P-256": { curve: p256, len: 32, id: "301306072a8648ce3d020106082a8648ce3d030107" },
  "P-384": { curve: p384, len: 48, id: "301006072a8648ce3d020106052b81040022" },
  "P-521": { curve: p521, len: 66, id: "301006072a8648ce3d020106052b81040023" },
  Ed25519: { curve: ed25519, len: 32, id: "300506032b6570" },
  X25519: { curve: x25519, len: 32, id: "300506032b656e" },
};
type CurveName = keyof typeof CURVES;

export function fail(name: string, message: string): never {
  throw new DOMException(message, name);
}

/** Returns `undefined` for an algorithm that is left to the engine. */
export function paramsOf(algorithm: AlgorithmIdentifier): Params | undefined {
  const params = typeof algorithm === "string" ? { name: algorithm } : algorithm;
  const name = NAMES.find((name) => name.toUpperCase() === params.name.toUpperCase());
  return name === undefined ? undefined : { ...params, name };
}

export function hashOf({ hash }: Params): { name: string; hash: CHash } {
  const name = (typeof hash === "string" ? hash : `${hash?.name}`).toUpperCase();
  return { name, hash: HASHES[name] ?? fail("NotSupportedError", `the hash ${name} is not supported`) };
}

export function curveName({ name, namedCurve }: Params): CurveName {
  const curve = name.endsWith("25519") ? name : `${namedCurve}`;
  return Object.hasOwn(CURVES, curve)
    ? (curve as CurveName)
    : fail("NotSupportedError", `the curve ${curve} is not supported`);
}

export function bytesOf(source: BufferSource | undefined): Uint8Array<ArrayBuffer> {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength).slice();
  if (source instanceof ArrayBuffer) return new Uint8Array(source.slice(0));
  throw new TypeError("expected an ArrayBuffer or a view of one");
}

const materials = new WeakMap<object, Uint8Array>();

/** Returns the bytes of a key, after checking that it is meant for this use. */
export function materialOf(key: CryptoKey, name: string, usage?: KeyUsage): Uint8Array {
  if (key.algorithm.name !== name) fail("InvalidAccessError", `the key is not a key for ${name}`);
  if (usage && !key.usages.includes(usage)) fail("InvalidAccessError", `the usages of the key lack ${usage}`);
  return materials.get(key) ?? fail("InvalidAccessError", "expected a CryptoKey");
}

const prototype = Object.create(CryptoKey.prototype, { [Symbol.toStringTag]: { value: "CryptoKey" } });

function key(type: KeyType, params: Params, bytes: Uint8Array, extractable: boolean, usages: KeyUsage[]): CryptoKey {
  const [{ name }, length] = [params, bytes.length * 8];
  if (name.startsWith("AES") && ![128, 192, 256].includes(length))
    fail("DataError", "an AES key has 128, 192 or 256 bits");
  if (name === "HMAC" && length === 0) fail("DataError", "an HMAC key must not be empty");
  const algorithm = {
    name,
    ...(name.startsWith("AES") && { length }),
    ...(name === "HMAC" && { hash: { name: hashOf(params).name }, length }),
    ...(name.startsWith("EC") && { namedCurve: params.namedCurve }),
  };
  const fields = Object.entries({ type, extractable, algorithm, usages: [...usages] });
  const made = Object.create(
    prototype,
    Object.fromEntries(fields.map(([name, value]) => [name, { value, enumerable: true }])),
  );
  materials.set(made, bytes);
  return made;
}

const isAsymmetric = ({ name }: Params) => /^EC|25519$/.test(name);
const publicOf = (name: CurveName, secret: Uint8Array): Uint8Array =>
  name.startsWith("P-")
    ? (CURVES[name].curve as typeof p256).getPublicKey(secret, false)
    : CURVES[name].curve.getPublicKey(secret);

/** The number of bits of a new secret key. */
export const lengthOf = (params: Params): number =>
  params.length ??
  (params.name === "HMAC" ? hashOf(params).hash.blockLen * 8 : fail("OperationError", "the key needs a length"));

export function generate(params: Params, extractable: boolean, usages: KeyUsage[]): CryptoKey | CryptoKeyPair {
  if (!isAsymmetric(params)) {
    return key("secret", params, crypto.getRandomValues(new Uint8Array(lengthOf(params) / 8)), extractable, usages);
  }
  const secret = CURVES[curveName(params)].curve.utils.randomSecretKey();
  const only = (isPublic: boolean) => usages.filter((usage) => (usage === "verify") === isPublic);
  return {
    privateKey: key("private", params, secret, extractable, only(false)),
    publicKey: key("public", params, publicOf(curveName(params), secret), true, only(true)),
  };
}

interface Base64 {
  fromBase64(text: string, options: object): Uint8Array;
  toBase64(options: object): string;
}
const decode = (text?: string) =>
  (Uint8Array as unknown as Base64).fromBase64(text ?? fail("DataError", "the JWK lacks a field"), {
    alphabet: "base64url",
  });
const encode = (bytes: Uint8Array) =>
  (bytes as unknown as Base64).toBase64({ alphabet: "base64url", omitPadding: true });

/** Encodes a DER value of at most 255 bytes. */
function der(tag: number, ...parts: Uint8Array[]): Uint8Array {
  const body = concatBytes(...parts);
  return concatBytes(Uint8Array.of(tag, ...(body.length < 128 ? [] : [0x81]), body.length), body);
}

/** Returns the contents of the DER values that follow each other in `bytes`. */
function contents(bytes: Uint8Array = new Uint8Array()): Uint8Array[] {
  const found = [];
  for (let at = 0; at < bytes.length;) {
    const [start, len] = bytes[at + 1] === 0x81 ? [at + 3, bytes[at + 2]] : [at + 2, bytes[at + 1]];
    if (!(start + len <= bytes.length)) fail("DataError", "the key is not valid DER");
    found.push(bytes.subarray(start, (at = start + len)));
  }
  return found;
}

function asymmetric(format: string, data: BufferSource | JsonWebKey, name: CurveName): [KeyType, Uint8Array] {
  const isNist = name.startsWith("P-");
  if (format === "raw") return ["public", bytesOf(data as BufferSource)];
  if (format === "jwk") {
    const { crv, d, x, y } = data as JsonWebKey;
    if (crv !== name) fail("DataError", `the JWK is not for the curve ${name}`);
    return d
      ? ["private", decode(d)]
      : ["public", isNist ? concatBytes(Uint8Array.of(4), decode(x), decode(y)) : decode(x)];
  }
  const [id, body] = contents(contents(bytesOf(data as BufferSource))[0]).slice(format === "spki" ? 0 : 1);
  if (!body || `${der(0x30, id)}` !== `${hexToBytes(CURVES[name].id)}`)
    fail("DataError", `the key is not for the curve ${name}`);
  if (format === "spki") return ["public", body.subarray(1)];
  return ["private", isNist ? contents(contents(body)[0])[1] : contents(body)[0]];
}

export function read(
  format: string,
  data: BufferSource | JsonWebKey,
  params: Params,
  extractable: boolean,
  usages: KeyUsage[],
) {
  if (isAsymmetric(params)) {
    const name = curveName(params);
    const [[type, bytes], { curve, len }] = [asymmetric(format, data, name), CURVES[name]];
    if (type === "public" && name.startsWith("P-")) {
      // This rejects a point that is not on the curve.
      return key(type, params, (curve as typeof p256).Point.fromBytes(bytes).toBytes(false), extractable, usages);
    }
    return bytes?.length === len
      ? key(type, params, bytes, extractable, usages)
      : fail("DataError", "the key has a wrong length");
  }
  if (format !== "raw" && format !== "jwk") fail("NotSupportedError", `a secret key has no format ${format}`);
  if (format === "jwk" && (data as JsonWebKey).kty !== "oct") fail("DataError", "the JWK is not a secret key");
  const bytes = format === "raw" ? bytesOf(data as BufferSource) : decode((data as JsonWebKey).k);
  return key("secret", params, bytes, extractable, usages);
}

export function write(format: string, from: CryptoKey): Uint8Array | JsonWebKey {
  const params: Params = from.algorithm;
  if (!materials.has(from)) fail("NotSupportedError", "Weft cannot export RSA keys");
  if (!from.extractable) fail("InvalidAccessError", "the key is not extractable");
  const [bytes, common] = [materialOf(from, params.name), { key_ops: [...from.usages], ext: true }];
  if (format === "raw" && from.type !== "private") return bytes;
  if (format === "jwk" && from.type === "secret") {
    const alg =
      params.name === "HMAC" ? `HS${hashOf(params).name.slice(4)}` : `A${params.length}${params.name.slice(4)}`;
    return { ...common, kty: "oct", k: encode(bytes), alg };
  }
  if (from.type === "secret") fail("InvalidAccessError", `a secret key has no format ${format}`);
  const [crv, isPrivate] = [curveName(params), from.type === "private"];
  const [{ len, id }, point, isNist] = [CURVES[crv], isPrivate ? publicOf(crv, bytes) : bytes, crv.startsWith("P-")];
  if (format === "jwk") {
    const place = isNist
      ? { kty: "EC", crv, x: encode(point.subarray(1, 1 + len)), y: encode(point.subarray(1 + len)) }
      : { kty: "OKP", crv, x: encode(point) };
    return { ...common, ...place, ...(isPrivate && { d: encode(bytes) }) };
  }
  const bits = der(3, Uint8Array.of(0), point);
  if (format === "spki" && !isPrivate) return der(0x30, hexToBytes(id), bits);
  if (format !== "pkcs8" || !isPrivate) fail("InvalidAccessError", `a ${from.type} key has no format ${format}`);
  const secret = isNist ? der(0x30, der(2, Uint8Array.of(1)), der(4, bytes), der(0xa1, bits)) : der(4, bytes);
  return der(0x30, der(2, Uint8Array.of(0)), hexToBytes(id), der(4, secret));
}

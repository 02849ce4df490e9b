// Completes `crypto.subtle` with the algorithms of the noble packages. The engine keeps digests and RSA signatures.
import { aeskw, cbc, ctr, gcm } from "@noble/ciphers/aes.js";
import { bytesToHex, equalBytes } from "@noble/ciphers/utils.js";
import { ed25519, x25519 } from "@noble/curves/ed25519.js";
import type { p256 } from "@noble/curves/nist.js";
import { hkdf } from "@noble/hashes/hkdf.js";
import { hmac } from "@noble/hashes/hmac.js";
import { define } from "../runtime/hooks.ts";
import type { derive } from "../src/passwords.ts";
import { CURVES, type Params, bytesOf, curveName, fail, generate, hashOf, lengthOf } from "./subtle/keys.ts";
import { materialOf, paramsOf, read, write } from "./subtle/keys.ts";

type Id = AlgorithmIdentifier;

const { subtle } = crypto;
const engine = { importKey: subtle.importKey, sign: subtle.sign, verify: subtle.verify };

const known = (algorithm: Id): Params =>
  paramsOf(algorithm) ??
  fail("NotSupportedError", `Weft does not support this use of ${(algorithm as Params).name ?? algorithm}`);
const buffer = (bytes: Uint8Array): ArrayBuffer => new Uint8Array(bytes).buffer;
const nist = (key: CryptoKey) => CURVES[curveName(key.algorithm)].curve as typeof p256;

function cipher(algorithm: Id, key: CryptoKey, usage: KeyUsage, data: Uint8Array): ArrayBuffer {
  const params = known(algorithm);
  const secret = materialOf(key, params.name, usage);
  if ((params.tagLength ?? 128) !== 128) fail("NotSupportedError", "Weft supports only tags of 128 bits");
  if (params.name === "AES-CTR") {
    // The package counts in all 128 bits, which differs only if a shorter counter wraps around.
    const counter = BigInt(`0x${bytesToHex(bytesOf(params.counter))}`);
    const size = 1n << BigInt(params.length ?? 128);
    if (params.length !== 128 && (counter % size) + BigInt(Math.ceil(data.length / 16)) > size) {
      fail("NotSupportedError", "Weft does not support a counter that wraps around: use a longer counter");
    }
  }
  const modes: Record<string, () => ReturnType<typeof aeskw>> = {
    "AES-CBC": () => cbc(secret, bytesOf(params.iv)),
    "AES-CTR": () => ctr(secret, bytesOf(params.counter)),
    "AES-GCM": () => gcm(secret, bytesOf(params.iv), params.additionalData && bytesOf(params.additionalData)),
    "AES-KW": () => aeskw(secret),
  };
  const mode = (modes[params.name] ?? fail("NotSupportedError", `${params.name} is not a cipher`))();
  try {
    return buffer(usage === "encrypt" || usage === "wrapKey" ? mode.encrypt(data) : mode.decrypt(data));
  } catch {
    return fail("OperationError", "the data is damaged, or it does not fit the key");
  }
}

function derived(algorithm: Id, key: CryptoKey, usage: KeyUsage, bits?: number | null): Uint8Array {
  const params = known(algorithm);
  const secret = materialOf(key, params.name, usage);
  if (bits && bits % 8 !== 0) fail("OperationError", "the length must be a multiple of 8");
  if (params.name === "ECDH" || params.name === "X25519") {
    const other = materialOf(params.public ?? fail("InvalidAccessError", "the other key is missing"), params.name);
    if (params.public?.type !== "public") fail("InvalidAccessError", "the other key must be a public key");
    const shared =
      params.name === "ECDH"
        ? nist(key).getSharedSecret(secret, other).subarray(1)
        : x25519.getSharedSecret(secret, other);
    if (bits && bits / 8 > shared.length) fail("OperationError", "the shared secret is shorter than the length");
    return shared.subarray(0, bits ? bits / 8 : undefined);
  }
  const [{ name, hash }, len] = [hashOf(params), (bits || fail("OperationError", "the length is missing")) / 8];
  if (params.name === "HKDF") return hkdf(hash, secret, bytesOf(params.salt), bytesOf(params.info), len);
  if (params.name !== "PBKDF2") fail("NotSupportedError", `${params.name} derives no keys`);
  const options = {
    algorithm: "pbkdf2",
    digest: name.replace("SHA-", "sha") as "sha256",
    iterations: params.iterations ?? 0,
  } as const;
  return (globalThis as unknown as { $derive: typeof derive }).$derive(secret, bytesOf(params.salt), len, options);
}

const methods = {
  async importKey(format: KeyFormat, data: BufferSource, algorithm: Id, extractable: boolean, usages: KeyUsage[]) {
    const params = paramsOf(algorithm);
    if (params) return read(format, data, params, extractable, usages);
    return Reflect.apply(engine.importKey, subtle, [format, data, algorithm, extractable, usages]);
  },
  async exportKey(format: KeyFormat, key: CryptoKey) {
    const written = write(format, key);
    return written instanceof Uint8Array ? buffer(written) : written;
  },
  generateKey: async (algorithm: Id, extractable: boolean, usages: KeyUsage[]) =>
    generate(known(algorithm), extractable, usages),
  encrypt: async (algorithm: Id, key: CryptoKey, data: BufferSource) =>
    cipher(algorithm, key, "encrypt", bytesOf(data)),
  decrypt: async (algorithm: Id, key: CryptoKey, data: BufferSource) =>
    cipher(algorithm, key, "decrypt", bytesOf(data)),
  deriveBits: async (algorithm: Id, key: CryptoKey, bits?: number | null) =>
    buffer(derived(algorithm, key, "deriveBits", bits)),
  async deriveKey(algorithm: Id, key: CryptoKey, type: Id, extractable: boolean, usages: KeyUsage[]) {
    const params = known(type);
    const bits = /^(HKDF|PBKDF2)$/.test(params.name) ? null : lengthOf(params);
    return read("raw", buffer(derived(algorithm, key, "deriveKey", bits)), params, extractable, usages);
  },
  async wrapKey(format: KeyFormat, key: CryptoKey, wrapping: CryptoKey, algorithm: Id) {
    const written = write(format, key);
    const bytes = written instanceof Uint8Array ? written : new TextEncoder().encode(JSON.stringify(written));
    return cipher(algorithm, wrapping, "wrapKey", bytes);
  },
  async unwrapKey(
    format: KeyFormat,
    data: BufferSource,
    wrapping: CryptoKey,
    algorithm: Id,
    ...rest: [Id, boolean, KeyUsage[]]
  ) {
    const bytes = cipher(algorithm, wrapping, "unwrapKey", bytesOf(data));
    return methods.importKey(format, format === "jwk" ? JSON.parse(new TextDecoder().decode(bytes)) : bytes, ...rest);
  },
  async sign(algorithm: Id, key: CryptoKey, data: BufferSource) {
    const params = paramsOf(algorithm);
    if (!params) return engine.sign.call(subtle, algorithm, key, data);
    const [secret, message] = [materialOf(key, params.name, "sign"), bytesOf(data)];
    if (params.name === "HMAC") return buffer(hmac(hashOf(key.algorithm).hash, secret, message));
    if (key.type !== "private") fail("InvalidAccessError", "signing needs a private key");
    if (params.name === "Ed25519") return buffer(ed25519.sign(message, secret));
    return buffer(nist(key).sign(hashOf(params).hash(message), secret, { prehash: false }));
  },
  async verify(algorithm: Id, key: CryptoKey, signed: BufferSource, data: BufferSource) {
    const params = paramsOf(algorithm);
    if (!params) return engine.verify.call(subtle, algorithm, key, signed, data);
    const [material, signature, message] = [materialOf(key, params.name, "verify"), bytesOf(signed), bytesOf(data)];
    if (params.name === "HMAC") return equalBytes(hmac(hashOf(key.algorithm).hash, material, message), signature);
    if (signature.length !== 2 * CURVES[curveName(key.algorithm)].len) return false;
    if (params.name === "Ed25519") return ed25519.verify(signature, message, material, { zip215: false });
    return nist(key).verify(signature, hashOf(params).hash(message), material, { prehash: false, lowS: false });
  },
};

for (const [name, method] of Object.entries(methods)) define(Object.getPrototypeOf(subtle), name, method);

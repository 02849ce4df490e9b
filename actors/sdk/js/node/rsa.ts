// `publicEncrypt` of `node:crypto`, with which clients log in to MySQL without TLS.
import { bytesToNumberBE, numberToBytesBE } from "@noble/curves/utils.js";
import { sha1 } from "@noble/hashes/legacy.js";
import { Buffer } from "./buffer.ts";

export const OAEP_PADDING = 4;

const [INTEGER, BIT_STRING, SEQUENCE] = [0x02, 0x03, 0x30];

type Pem = string | Uint8Array;
type Key = Pem | { key: Pem; padding?: number; oaepHash?: string; oaepLabel?: unknown };

/** Returns the contents of all integers in DER. A public key has two: its modulus and its exponent. */
function integersIn(der: Uint8Array): Uint8Array[] {
  const found = [];
  for (let at = 0; at + 2 <= der.length;) {
    const [tag, first] = der.subarray(at, (at += 2));
    const len = first < 0x80 ? first : Number(bytesToNumberBE(der.subarray(at, (at += first - 0x80))));
    const content = der.subarray(at, (at += len));

    if (tag === INTEGER) found.push(content.subarray(content[0] === 0 ? 1 : 0));
    if (tag === SEQUENCE || tag === BIT_STRING) found.push(...integersIn(content.subarray(tag === SEQUENCE ? 0 : 1)));
  }
  return found;
}

/** Applies the mask that MGF1 derives from `seed`. */
function masked(bytes: Uint8Array, seed: Uint8Array): Uint8Array {
  const blocks = Array.from({ length: Math.ceil(bytes.length / sha1.outputLen) }, (_, count) =>
    sha1(Buffer.concat([seed, numberToBytesBE(count, 4)])),
  );
  const mask = Buffer.concat(blocks);
  return bytes.map((byte, at) => byte ^ mask[at]);
}

function padded(message: Uint8Array, len: number): Uint8Array {
  const zeros = len - message.length - 2 * sha1.outputLen - 2;
  if (zeros < 0) throw new RangeError("the data is too large for the size of the key");

  const seed = crypto.getRandomValues(new Uint8Array(sha1.outputLen));
  const block = masked(Buffer.concat([sha1(Uint8Array.of()), new Uint8Array(zeros), Uint8Array.of(1), message]), seed);
  return Buffer.concat([masked(seed, block), block]);
}

function power(base: bigint, exponent: bigint, modulus: bigint): bigint {
  let result = 1n;
  for (const bit of exponent.toString(2)) result = (result * result * (bit === "1" ? base : 1n)) % modulus;
  return result;
}

export function publicEncrypt(given: Key, message: Uint8Array): Buffer {
  const options: Exclude<Key, Pem> = typeof given === "object" && "key" in given ? given : { key: given };
  const { key, padding = OAEP_PADDING, oaepHash = "sha1", oaepLabel } = options;
  const pem = typeof key === "string" || key instanceof Uint8Array ? Buffer.from(key as string).toString() : "";
  const [, base64 = ""] = /-----BEGIN (?:RSA )?PUBLIC KEY-----([^-]*)/.exec(pem) ?? [];
  const [modulus, exponent, ...others] = integersIn(Buffer.from(base64, "base64"));
  if (!exponent || others.length > 0 || padding !== OAEP_PADDING || oaepHash !== "sha1" || oaepLabel)
    throw new TypeError("Weft's publicEncrypt supports only a public key of RSA as PEM, and OAEP with SHA-1");

  const [plain, e, n] = [padded(Buffer.from(message), modulus.length), exponent, modulus].map(bytesToNumberBE);
  return Buffer.from(numberToBytesBE(power(plain, e, n), modulus.length));
}

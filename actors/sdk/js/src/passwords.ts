// The host computes these hashes at native speed. Their time and memory count against the limits of the invocation.
import * as hashing from "weft:passwords/hashing@0.1.0";
import { type Data, call, toBytes } from "./host.ts";

/** An algorithm and its cost. The defaults are those that OWASP recommends, except that bcrypt's cost is 12. */
export type Options =
  | { algorithm?: "argon2id"; memoryKib?: number; iterations?: number; lanes?: number }
  | { algorithm: "bcrypt"; cost?: number }
  | { algorithm: "pbkdf2"; digest?: "sha1" | "sha256" | "sha384" | "sha512"; iterations?: number }
  | { algorithm: "scrypt"; logN?: number; r?: number; p?: number };

/** The bindings would silently wrap a number that is out of range, which could make a hash weak. */
function whole(value: number, max = 0xffffffff): number {
  if (!Number.isInteger(value) || value < 0 || value > max) throw new RangeError(`the number ${value} is out of range`);
  return value;
}

function algorithmOf(options: Options): hashing.Algorithm {
  switch (options.algorithm) {
    case undefined:
    case "argon2id": {
      const { memoryKib = 19456, iterations = 2, lanes = 1 } = options;
      return {
        tag: "argon2id",
        val: { memoryKib: whole(memoryKib), iterations: whole(iterations), lanes: whole(lanes) },
      };
    }
    case "bcrypt":
      return { tag: "bcrypt", val: whole(options.cost ?? 12) };
    case "pbkdf2":
      return {
        tag: "pbkdf2",
        val: { digest: options.digest ?? "sha256", iterations: whole(options.iterations ?? 600_000) },
      };
    case "scrypt":
      return {
        tag: "scrypt",
        val: { logN: whole(options.logN ?? 17, 255), r: whole(options.r ?? 8), p: whole(options.p ?? 1) },
      };
    default:
      throw new TypeError("the algorithm must be argon2id, bcrypt, pbkdf2 or scrypt");
  }
}

/** Returns a string to store, which contains the algorithm, its cost and a random salt. The default is Argon2id. */
export const hash = (password: Data, options: Options = {}): string =>
  call(() => hashing.hash(toBytes(password), algorithmOf(options)));

/** Returns whether `password` matches a stored hash. Throws if `stored` is not a hash in a known format. */
export const verify = (password: Data, stored: string): boolean =>
  call(() => hashing.verify(toBytes(password), stored));

/** Derives a key of `length` bytes from a password. */
export const derive = (password: Data, salt: Data, length: number, options: Options = {}): Uint8Array<ArrayBuffer> =>
  call(() =>
    hashing.derive(toBytes(password), toBytes(salt), algorithmOf(options), whole(length)),
  ) as Uint8Array<ArrayBuffer>;

import { reveal } from "wasmcloud:secrets/reveal@0.1.0-draft";
import * as store from "wasmcloud:secrets/store@0.1.0-draft";
import { hooks } from "../runtime/hooks.ts";
import { StoreError } from "./errors.ts";
import { call, toBytes, toText } from "./host.ts";

function value(key: string): string | Uint8Array {
  if (hooks.isBuilding && hooks.settings?.secrets.includes(key)) return hooks.readEarly(`the secret ${key}`);
  try {
    const secret = call(() => store.get(key));
    const [handle, { val }] = [hooks.handleOf(secret), reveal(secret)];
    // The bindings never drop the handle, and a host cannot save the state after a start-up that still has it.
    hooks.wasi.drop$secret(handle);
    return val;
  } catch (error) {
    if (!(error instanceof StoreError && error.code === "not-found")) throw error;
    throw new StoreError(
      `the actor has no secret \`${key}\`: add that key to its \`secrets\` in the manifest`,
      error.code,
    );
  }
}

/** Returns a value of the actor's `secrets` as text. Throws a `StoreError` if the secret is missing. */
export function get(key: string): string {
  const found = value(key);
  return typeof found === "string" ? found : toText(found);
}

export const getBytes = (key: string): Uint8Array<ArrayBuffer> => toBytes(value(key)) as Uint8Array<ArrayBuffer>;

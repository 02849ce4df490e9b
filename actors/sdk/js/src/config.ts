import * as store from "wasi:config/store@0.2.0-rc.1";
import { call } from "./host.ts";

/** Returns a value of the actor's `config`, or `undefined` if the key is not set. */
export const get = (key: string): string | undefined => call(() => store.get(key));

/** Returns the whole `config`, without the keys in which the host describes the actor's links. */
export const all = (): Record<string, string> =>
  Object.fromEntries(call(store.getAll).filter(([key]) => !key.startsWith("weft.link.")));

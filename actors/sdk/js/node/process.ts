// The part of Node's `process` that makes sense in an actor. It names no version of Node, so packages do not take the
// engine for Node.
import { environment } from "../runtime/environment.ts";

export const env = environment;
export const argv: string[] = [];
export const platform = "wasi";
export const version = "";
export const versions = {};
export const cwd = (): string => "/";
export const emitWarning = (warning: unknown): void => console.warn(warning);

export function nextTick<Args extends unknown[]>(action: (...args: Args) => void, ...args: Args): void {
  queueMicrotask(() => action(...args));
}

export default { env, argv, platform, version, versions, cwd, emitWarning, nextTick };

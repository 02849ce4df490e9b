// The part of Node's `process` that makes sense in an actor. It names no version of Node, so packages do not take the
// engine for Node.
import { exit } from "wasi:cli/exit@0.2.10";
import { processEnv } from "../runtime/environment.ts";
import { hooks } from "../runtime/hooks.ts";
import { caller } from "../runtime/stack.ts";
import { nextTick } from "../runtime/wasi/loop.ts";

type Listener = (...args: unknown[]) => void;

/** The events of the global object that stand for events of the process, with the members that become the arguments. */
const EVENTS: Record<string, string[] | undefined> = {
  uncaughtException: ["error", "error"],
  unhandledRejection: ["unhandledrejection", "reason", "promise"],
};
const listening = new Map<Listener, AbortController>();

function listen(name: string, listener: Listener, once: boolean): object {
  const [type, ...members] = EVENTS[name] ?? [];
  if (type) {
    if (!listening.has(listener)) listening.set(listener, new AbortController());
    const pass = (event: Event) => listener(...members.map((member) => Reflect.get(event, member)));
    addEventListener(type, pass, { once, signal: listening.get(listener)?.signal });
  } else if (hooks.isBuilding && !caller().isPackage) {
    console.warn(`warning: ${caller().place}: nothing calls this listener, because an actor gets no event ${name}`);
  }
  return process;
}

const on = (name: string, listener: Listener): object => listen(name, listener, false);
const off = (_: string, listener: Listener): object => (
  listening.get(listener)?.abort(),
  listening.delete(listener),
  process
);

/** Each write becomes a line of the log. */
const output = (fd: number, level: "log" | "warn") => ({
  fd,
  isTTY: false,
  // The log never fails and never fills up, so it has no events.
  on(): object {
    return this;
  },
  write(data: string | Uint8Array, ...rest: unknown[]): boolean {
    console[level]((typeof data === "string" ? data : new TextDecoder().decode(data)).replace(/\n$/, ""));
    const done = rest.at(-1);
    if (typeof done === "function") queueMicrotask(() => done());
    return true;
  },
});

const nanoseconds = (): number => Math.floor(performance.now() * 1e6);

function hrtime([seconds, rest] = [0, 0]): [number, number] {
  const elapsed = nanoseconds() - seconds * 1e9 - rest;
  return [Math.floor(elapsed / 1e9), elapsed % 1e9];
}

const process = {
  env: processEnv,
  argv: [],
  execArgv: [],
  arch: "wasm32",
  platform: "wasi",
  pid: 1,
  version: "",
  versions: {},
  stdout: output(1, "log"),
  stderr: output(2, "warn"),
  cwd: (): string => "/",
  emitWarning: (warning: unknown): void => console.warn(warning),
  hrtime: Object.assign(hrtime, { bigint: (): bigint => BigInt(nanoseconds()) }),
  uptime: (): number => performance.now() / 1000,
  nextTick: (action: Listener, ...args: unknown[]): void => nextTick(() => action(...args)),
  memoryUsage(): object {
    // The engine reports only the size of its whole memory.
    const size = hooks.memory.buffer.byteLength;
    return { rss: size, heapTotal: size, heapUsed: size, external: 0, arrayBuffers: 0 };
  },
  ...{ on, addListener: on, off, removeListener: off },
  once: (name: string, listener: Listener): object => listen(name, listener, true),

  exit(code = 0): void {
    const error = new Error(`${caller().place}: the code has called process.exit(${code})`);
    const fail = () => {
      throw error;
    };
    // The build must fail even if the code catches the error.
    if (hooks.isBuilding) return (hooks.finishers.push(fail), fail());
    hooks.report(error);
    exit({ tag: "err", val: undefined });
  },
};

export default process;

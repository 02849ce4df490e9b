import type { Integer, Signature } from "./values.ts";

/** The settings that the manifest gives to the actor. The build learns only names. */
interface Settings {
  variables: string[];
  secrets: string[];
  hasFiles: boolean;
}

/** The object through which the bindings (tools/bindings.js) and the runtime call each other. */
interface Hooks {
  /** Whether the top-level code is running. */
  isBuilding: boolean;
  /** Whether the rest of that code is running on a host, which will save the result for all calls. */
  isStarting: boolean;
  /** Whether the host has called the packed handler. */
  isPacked: boolean;
  /** Whether imports return zeros instead of throwing. */
  isWarming: boolean;
  /** Whether the instance has answered a request before. */
  isReused: boolean;
  /** The source map, in the format of tools/source-map.js. */
  lines: string;
  /** Functions that call imports once during the build, so that requests find their bindings initialized. */
  warmers: (() => void)[];
  /** Functions that run at the end of the build, after all promise jobs of the top-level code. */
  finishers: (() => void)[];
  /** Whether the top-level code has reached its end. */
  hasFinished: boolean;
  /** The core functions of WASI's interfaces for HTTP, such as `fields$entries` and `drop$fields`. */
  wasi: Record<string, (...args: (number | bigint)[]) => number>;
  memory: { buffer: ArrayBuffer };
  /** Returns the address of memory that lasts as long as the instance. `len` must be a multiple of eight. */
  reserve(len: number): number;
  /** The engine frees this memory at the end of the call. */
  allocate(old: 0, oldLen: 0, alignment: number, len: number): number;
  free(address: number): void;
  /** Returns the number of a resource that the generated bindings have returned. */
  handleOf(resource: object): number;
  /** Handles a request, given the core arguments of `weft:http/packed-handler`. */
  handle(at: number, len: number, request: number, outparam: number, resultAt: number): Promise<void>;
  /** Implements the export `weft-resume`. */
  startUp(): Promise<void>;
  /** Prepares for a start-up. With `freezesValues`, all calls may see the time and the random values that it takes. */
  expectStartUp(freezesValues: boolean): void;
  /** The functions that replace guarded functions during the start-up, by their names. */
  standIns?: Record<string, (() => unknown) | undefined>;
  /** Chooses whether imports reach the host. */
  useHost(isUsed: boolean): void;
  /** Sends the queries that were started and have not reached the host yet. The bindings call it before each import. */
  sendStarted?: () => void;
  /** It exists if the app uses OpenTelemetry's tracer. */
  tracing?: {
    /** The span of the running code. */
    active(): object;
    /** Makes the common parent of `spans` the parent of the host's next spans. By default, that is the active span. */
    tell(spans?: object[]): void;
    /** Whether `tell` must not be called before an import, because the caller has chosen the parent. */
    isChosen?: boolean;
  };
  /** It is missing if the build runs without `weft build`. */
  settings?: Settings;
  /** Reports that top-level code reads a setting, and returns a placeholder. */
  readEarly(what: string): string;
  /** Whether a package that takes secure random numbers counts as a read of a setting. */
  pausesAtRandom: boolean;
  /** Like `readEarly`, for any use of the host. Only a server for Node.js has it, because other actors must move such code. */
  awaitHost?(what: string): void;
  /** Returns the function `require` of the modules in a folder, for names that the bundler cannot see. */
  requireFrom(folder: string): (name: string) => unknown;
  /** The paths of the project's modules that `require` can load by such a name. */
  modulePaths?: string[];
  /** The number of changes that code has made to the variables. */
  assignedVariables: number;
  /** Throws if top-level code has missed a variable that the actor has now. */
  checkVariables?: () => void;
  /** With `looksAhead`, the build may also load the packages that the code requires after its first read. */
  startTrace(looksAhead: boolean): void;
  trace?: {
    reached(statement: number): void;
    noteRandomNumber(): void;
    loader(name: string, load: () => unknown): () => unknown;
  };
  /** Called before the app's first statement. */
  begin(): void;
  /** Ends the top-level code of the build, with room for a memory of `memoryLen` bytes. The result resolves on a host. */
  pause(memoryLen: number): Promise<void>;
  paused: Promise<void>;
  /** The end of top-level code that may pause. */
  main: Promise<void>;
  /** Runs the rest of the top-level code, if that code has paused. */
  resume?: () => Promise<void>;
  /** Looks up the app's exports, after the rest of the top-level code has defined them. */
  bindExports(): void;
  /** Runs `checkVariables` and `resume`. */
  prepare(): Promise<void>;
  /** Runs the finishers, and returns whether the build has succeeded. */
  endBuild(): boolean;
  /** The context of the running handler. */
  context?: { waitUntil(promise: unknown): void };
  /** The engine's `queueMicrotask`. */
  queueJob(job: () => void): void;
  refuseWasm(): Promise<never>;
  /** Like `report`, after the listeners for the event `error` have run. */
  reportUncaught(thrown: unknown): void;
  describe(value: unknown): string;
  errorOf(thrown: unknown, acceptsText: boolean): unknown;
  checkInteger(kind: Integer, value: unknown): unknown;
  /** Returns the arguments for the bindings, or throws a `TypeError`. */
  checkArguments(signature: Signature, args: unknown[]): unknown[];
  /** Calls a function of the app, and returns its checked result for the bindings. */
  runExport(signature: Signature, implementation: (...args: unknown[]) => unknown, args: unknown[]): Promise<unknown>;
  /** The event loop, for src/calls.ts and the bindings. */
  loop: {
    waitFor(pollable: number, task: () => void): void;
    defer(task: () => void): void;
    reset(): void;
    finishCall(): Promise<void>;
  };
  /** While awaited calls are running, it is a promise of their end. */
  runningCalls?: Promise<void>;
  refuseImport(name: string): Error;
  report(thrown: unknown): void;
}

export const hooks = (globalThis as unknown as { $weft: Hooks }).$weft;

/** Replaces a method, and keeps it hidden from enumeration like the original. */
export function define(owner: object, name: PropertyKey, value: unknown): void {
  Object.defineProperty(owner, name, { value, writable: true, configurable: true });
}

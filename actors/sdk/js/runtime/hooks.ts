/** The object through which the bindings (tools/bindings.js) and the runtime call each other. */
interface Hooks {
  /** Whether the top-level code is running. */
  isBuilding: boolean;
  /** Whether imports return zeros instead of throwing. */
  isWarming: boolean;
  /** The source map, in the format of tools/source-map.js. */
  lines: string;
  /** Functions that call imports once during the build, so that requests find their bindings initialized. */
  warmers: (() => void)[];
  /** Functions that run at the end of the build. */
  finishers: (() => void)[];
  /** Sends the queries that were started and have not reached the host yet. The bindings call it before each import. */
  sendStarted?: () => void;
  describe(value: unknown): string;
  errorOf(thrown: unknown, acceptsText: boolean): unknown;
  refuseImport(name: string): Error;
  report(thrown: unknown): void;
}

export const hooks = (globalThis as unknown as { $weft: Hooks }).$weft;

/** Replaces a method, and keeps it hidden from enumeration like the original. */
export function define(owner: object, name: PropertyKey, value: unknown): void {
  Object.defineProperty(owner, name, { value, writable: true, configurable: true });
}

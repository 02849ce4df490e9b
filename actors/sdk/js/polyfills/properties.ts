// Adds Unicode property escapes such as \p{L} to regular expressions. esbuild turns each literal with such an escape
// into a call of `RegExp`, and tools/unicode.js lists the characters of the properties that the bundle names.
import { define } from "../runtime/hooks.ts";

/** `properties` has the ranges of the characters with each property, and the ranges of all other characters. */
export function addProperties(properties: Record<string, [string, string]>): void {
  let missing: string | undefined;
  function expanded(source: string, flags: string): string {
    let depth = 0;
    return source.replace(/\\([pP])\{([\w=]+)\}|\\[^]|[[\]]/g, (token, sign?: string, name = "") => {
      if (token === "[") depth = flags.includes("v") ? depth + 1 : 1;
      if (token === "]") depth = Math.max(0, depth - 1);
      if (!sign) return token;
      const ranges = properties[name]?.[sign === "p" ? 0 : 1];
      if (ranges === undefined) return ((missing = token), "a");
      return depth > 0 && !flags.includes("v") ? ranges : `[${ranges}]`;
    });
  }
  function create([pattern, flags]: unknown[], kind: object): RegExp {
    const source = pattern instanceof Native && flags !== undefined ? pattern.source : pattern;
    if (typeof source !== "string" || !/[uv]/.test(`${flags ?? ""}`) || !/\\p\{/i.test(source)) {
      return Reflect.construct(Native, [source, flags], kind as RegExpConstructor);
    }
    missing = undefined;
    const made = Reflect.construct(Native, [expanded(source, `${flags}`), flags], kind as RegExpConstructor);
    // Some packages build expressions from the sources of others.
    define(made, "source", source);
    const text = `the build has not included ${missing}: write that escape in full in a string or a literal`;
    // An expression that is never used may remain in the bundle, so only its use is an error.
    if (missing)
      define(made, "exec", () => {
        throw new SyntaxError(text);
      });
    return made;
  }
  const Native = RegExp;
  const proxy: RegExpConstructor = new Proxy(Native, {
    apply: (_, __, args) => create(args, Native),
    construct: (_, args, kind) => create(args, kind === proxy ? Native : kind),
  });
  define(globalThis, "RegExp", proxy);
}

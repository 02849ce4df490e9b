// Corrects the bindings that componentize-js generates, and connects them to runtime/build.ts.
//
// The bindings run in a realm of their own, where `contentGlobal` is the global object of the app.

/** Shares the app's classes, so that `instanceof` works on the values that imports return and throw. */
const HEAD = `
const { Error, TypeError, Uint8Array, $weft } = Object.assign(contentGlobal, { $weft: { isBuilding: true } });
// componentize-js generates no class for a resource without methods.
globalThis.import_store_0_1_0_draft$Secret ??= class Secret {};
`;

/** @type {(natives: string[]) => string} */
const tail = (natives) => `
// The original counts the bytes in a loop, which is slow in an interpreter.
_utf8AllocateAndEncode = (text, realloc, memory) => {
  if (typeof text !== "string") throw new TypeError("expected a string, received " + typeof text);
  const bytes = $encoder.encode(text), len = bytes.length;
  if (len === 0) return { ptr: 1, len };
  const ptr = realloc(0, 0, 1, len);
  new Uint8Array(memory.buffer, ptr, len).set(bytes);
  return { ptr, len };
};
const $encoder = new TextEncoder();

// No host exists during the build. An import then throws, or returns zeros while the SDK warms its bindings.
const $real = [${natives}];
[${natives}] = ${JSON.stringify(natives)}.map((name) => () => {
  if (!$weft.isWarming) throw $weft.refuseImport(name);
  const result = $realloc(0, 0, 8, 64);
  new Uint8Array($memory.buffer, result, 64).fill(0);
  return result;
});
const $bindExports = bindExports;
bindExports = (name) => {
  if ($weft.isBuilding) throw new Error("the top-level code has not finished");
  [${natives}] = $real;
  $bindExports(name);
};
`;

/**
 * Makes an exception the error of the export, if the export's error type can hold it.
 * @type {(code: string) => string}
 */
function withErrors(code) {
  const result = code.match(/var (variant\d+) = ret;/)?.[1];
  const lowering =
    code.split(new RegExp(`case 'err': \\{\\s*(?:const e = ${result}\\.val;|(?!\\s*const e ))`))[1] ?? "";
  const isString = /^\s*(dataView.*\s*)?var encodeRes = _utf8AllocateAndEncode\(e,/.test(lowering);
  const isUnit = /^\s*(dataView.*|variant\w+ = \d+;)\s*break;/.test(lowering);
  return code.replace("getErrorPayload(e)", `$weft.errorOf(e, ${isString || isUnit})`);
}

/**
 * @param {string} bindings
 * @param {string} lines The source map, in the format of source-map.js.
 */
export function corrected(bindings, lines) {
  const natives = bindings.match(/^let \[(.*)\] = \$bindings;/m)?.[1].split(", ") ?? [];
  const exports = [...bindings.matchAll(/^async function (export_[\w$]+)\(/gm)].map(([, name]) => name);
  const code = bindings
    // These calls allocate their arguments even if nothing is logged.
    .replace(/^\s*_debugLog\('\s?\[Instruction::[^]*?\);$/gm, "")
    // No call of the host may overtake a query that was started before it.
    .replace(/^(function import_[\w$]+| {2}(static )?[\w$]+)\((arg\d+(, )?)*\) \{$/gm, "$& $weft.sendStarted?.();")
    // A string may begin with U+FEFF, which the decoder would remove.
    .replace("UTF8 = new TextDecoder()", 'UTF8 = new TextDecoder("utf-8", { ignoreBOM: true })')
    .replace("`${String(value)} (see error.payload)`", "$weft.describe(value)")
    .replace(/^async function export_[^]*?^\}$/gm, withErrors);
  const logged = exports.map(
    (name) => `{
      const call = ${name};
      ${name} = (...args) => call(...args).catch((error) => {
        $weft.report(error);
        // The host takes the cause of the trap from this line.
        contentGlobal.console.error("uncaught exception: " + (error instanceof Error ? error : $weft.describe(error)));
        throw "the call failed";
      });
    }`,
  );
  const imports = natives.filter((name) => /^\$(resource_)?import/.test(name));
  return [HEAD, `$weft.lines = ${JSON.stringify(lines)};`, code, tail(imports), ...logged].join("\n");
}

// Corrects the bindings that componentize-js generates, and connects them to runtime/build.ts.
//
// The bindings run in a realm of their own, where `contentGlobal` is the global object of the app.

/** Shares the app's classes, so that `instanceof` works on the values that imports return and throw. */
const HEAD = `
const { Error, TypeError, Uint8Array, $weft } = Object.assign(contentGlobal, { $weft: { isBuilding: true } });
Object.assign($weft, { isStarting: false, isPacked: false, standIns: undefined, isReused: false, resume: undefined, checkVariables: undefined, sendStarted: undefined, tracing: undefined, warmers: [], finishers: [], queueJob: contentGlobal.queueMicrotask });
const { Int8Array, Uint16Array, Int16Array, Uint32Array, Int32Array, BigUint64Array, BigInt64Array, Float32Array, Float64Array } = contentGlobal;
Object.assign($weft, { imports: new Map(), handleOf: (resource) => resource[symbolRscHandle], runningCalls: undefined });
function $checkedImport(unchecked, signature) {
  const checked = (...args) => unchecked(...$weft.checkArguments(signature, args));
  $weft.imports.set(checked, { signature, unchecked });
  return checked;
}
function $checkedExport(owner, name, signature) {
  const implementation = owner[name]?.bind?.(owner);
  return implementation && ((...args) => $weft.runExport(signature, implementation, args));
}
const $signed = (value) => (typeof value === "bigint" ? BigInt.asIntN(64, value) : value);
// componentize-js generates no class for a resource without methods.
globalThis.import_store_0_1_0_draft$Secret ??= class Secret {};
globalThis.import_network_0_2_10$Network ??= class Network {};
`;

/**
 * Lists the natives that runtime/wasi calls, as the properties of an object. Their keys are `RESOURCE$FUNCTION`,
 * `INTERFACE$FUNCTION` or `drop$RESOURCE`, without versions.
 * @type {(natives: string[]) => string[]}
 */
function coreFunctions(natives) {
  return natives.flatMap((native) => {
    const [, drop] =
      native.match(/^\$resource_import\$(?:(?:error|poll|streams|types)_0_2_\d+|store_0_1_0_draft)\$(drop\$\w+)$/) ??
      [];
    const [, from, name] = native.match(/^\$import_wasi_(?:cli(?=_stderr)|clocks|http|io)_(\w+?)_0_2_\d+\$(.+)$/) ?? [];
    const [, ofOtel] = native.match(/^\$import_wasi_otel_(\w+?)_0_2_0_rc_2\$/) ?? [];
    if (ofOtel) return [`${ofOtel}$${native.split("$").at(-1)}: ${native}`];
    if (!name) return drop ? [`${drop}: ${native}`] : [];
    const owner = from.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
    return [`${name.includes("$") ? name.replace(/\$(method|static)\$/, "$") : `${owner}$${name}`}: ${native}`];
  });
}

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
const $setCore = () => Object.assign($weft.wasi, { ${coreFunctions(natives)} });
Object.assign($weft, { wasi: {}, memory: $memory, allocate: $realloc, free: $dealloc });
const $stubs = ${JSON.stringify(natives)}.map((name) => () => {
  if (!$weft.isWarming) throw $weft.refuseImport(name);
  const result = $realloc(0, 0, 8, 64);
  // A stream without room would make the warm-up wait.
  new Uint8Array($memory.buffer, result, 64).fill(0)[10] = +name.endsWith("$checkWrite");
  return result;
});
$weft.useHost = (isUsed) => {
  [${natives}] = isUsed ? $real : $stubs;
  $setCore();
};
$weft.useHost(false);
const $bindExports = bindExports;
bindExports = (name) => {
  if (!$weft.endBuild()) return;
  $weft.useHost(true);
  if ($weft.resume) $weft.bindExports = () => $bindExports(name);
  else $bindExports(name);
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
 * The engine takes a core value of 32 bits only as a signed number. It takes and gives one of 64 bits only as an unsigned
 * number. The generated code assumes neither, and wraps integers that do not fit.
 * @type {(code: string) => string}
 */
const withExactIntegers = (code) =>
  code
    .replace(/^function to(Int|Uint)(\d+)\(val\) \{[^]*?^\}$/gm, (_, sign, bits) => {
      const checked = `$weft.checkInteger("${sign === "Int" ? "s" : "u"}${bits}", val)`;
      return `function to${sign}${bits}(val) { return ${bits === "64" ? `BigInt.asUintN(64, ${checked})` : `${checked} | 0`}; }`;
    })
    .replace(/\b(variant\d+_\d+) = ((?:BigInt|f64ToI64)\(.*\));$/gm, "$1 = BigInt.asUintN(64, $2);")
    // A variant's case of 32 bits may share a core value of 64 bits with other cases.
    .replace(/\bNumber\((arg\d+)\)/g, "Number(BigInt.asIntN(32, $1))")
    .replace(/\bret = \$import_.*;$/gm, '$& if (typeof ret === "bigint") ret = $$signed(ret);');

/**
 * Frees the strings and the lists that are arguments of an import. The generated code keeps them, so a stream would use up the memory.
 * @type {(code: string) => string}
 */
const withFreedArguments = (code) =>
  code.replace(/^ *(?:ret = )?\$import_[\w$]+\(.*\);/gm, (call) => {
    const lists = Array.from(call.matchAll(/\bptr(\d+), len\1\b/g), ([, number]) => number);
    return call + lists.map((number) => ` if (len${number} > 0) $dealloc(ptr${number});`).join("");
  });

/**
 * Passes the arguments for other actors, and the results for them, through runtime/values.ts.
 * @type {(code: string, signatures: import("./signatures.js").Signatures) => string}
 */
const withChecks = (code, { imports, exports }) =>
  code
    .replace(/defineBuiltinModule\('([^']+)', \{[^}]*/g, (module, id) =>
      module.replace(/(\w+): (import_[\w$]+)/g, (all, name, generated) =>
        imports[id]?.[name] ? `${name}: $checkedImport(${generated}, ${JSON.stringify(imports[id][name])})` : all,
      ),
    )
    .replace(/getInterfaceExport\(\$source_mod, .*'([^']+)'.*;(\s*[\w$]+ = __iface\.\w+;)+/g, (block, id) =>
      block.replace(/__iface\.(\w+)/g, (all, name) =>
        exports[id]?.[name] ? `$checkedExport(__iface, "${name}", ${JSON.stringify(exports[id][name])})` : all,
      ),
    );

/**
 * @param {import("./engine.js").Engine} engine
 * @param {import("./bundle.js").Script} script
 */
export function corrected(
  { bindings, signatures },
  { map, hasOwnHandler, pausesAtRandom, settings, imports: interfaces },
) {
  const hasSpans = interfaces.some((name) => name.startsWith("wasi:otel/"));
  const beforeImport = `$weft.sendStarted?.();${hasSpans ? " if (!$weft.tracing?.isChosen) $weft.tracing?.tell();" : ""}`;
  const natives = bindings.match(/^let \[(.*)\] = \$bindings;/m)?.[1].split(", ") ?? [];
  const exports = [...bindings.matchAll(/^async function (export_[\w$]+)\(/gm)].map(([, name]) => name);
  const code = withChecks(withFreedArguments(withExactIntegers(bindings)), signatures)
    // These calls allocate their arguments even if nothing is logged.
    .replace(/^\s*_debugLog\('\s?\[Instruction::[^]*?\);$/gm, "")
    // No call of the host may overtake a query that was started before it.
    .replace(
      /^(function import_[\w$]+| {2}(static )?[\w$]+)\((arg\d+(, )?)*\) \{$/gm,
      (head) => `${head} ${beforeImport}`,
    )
    // A string may begin with U+FEFF, which the decoder would remove.
    .replace("UTF8 = new TextDecoder()", 'UTF8 = new TextDecoder("utf-8", { ignoreBOM: true })')
    .replace("`${String(value)} (see error.payload)`", "$weft.describe(value)")
    .replace(/^async function export_[^]*?^\}$/gm, withErrors);
  /** @type {(name: string) => string | false} */
  const ofSdk = (name) =>
    (name === "export_weftResume" && "() => $weft.startUp()") ||
    (name === "export_packedHandler_0_1_0$handle" && "(a, b, c, d, e) => $weft.handle(a, b, c, d, e)") ||
    (!hasOwnHandler &&
      /^export_incomingHandler_0_2_\d+\$handle$/.test(name) &&
      "(request, outparam) => $weft.handle(0, 0, request, outparam, 0)");
  const logged = exports.map((name) =>
    ofSdk(name)
      ? `${name} = ${ofSdk(name)};`
      : `{
      const own = ${name};
      const call = (...args) => ($weft.resume || $weft.checkVariables ? $weft.prepare().then(() => own(...args)) : own(...args));
      ${name} = async (...args) => {
        if ($weft.isReused) $weft.loop.reset();
        try {
          return await call(...args.map($signed));
        } catch (error) {
          $weft.report(error);
          throw "the call failed";
        } finally {
          if ($weft.runningCalls) await $weft.runningCalls;
        }
      };
    }`,
  );
  const imports = natives.filter((name) => /^\$(resource_)?import/.test(name));
  return [
    HEAD,
    `$weft.lines = ${JSON.stringify(map.compact())}; $weft.settings = ${settings}; $weft.pausesAtRandom = ${pausesAtRandom};`,
    code,
    tail(imports),
    ...logged,
  ].join("\n");
}

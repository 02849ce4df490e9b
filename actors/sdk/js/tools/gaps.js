// Finds the features that a bundle uses and the engine lacks. The build adds a polyfill for each, or warns about it.
// docs/reference/javascript.md has the same two lists.
import { writeFileSync } from "node:fs";
import { intlModule, needsIntl, usesLocale } from "./intl.js";
import { builtinsModule, isMissing } from "./node-modules.js";
import { SDK, generated, read, warn } from "./project.js";
import { propertiesIn } from "./unicode.js";

/**
 * @typedef {object} Bundle
 * @property {string} code
 * @property {import("./source-map.js").SourceMap} map
 * @property {import("esbuild").Metafile} metafile
 * @property {import("esbuild").Metafile["outputs"][string]} output
 */

/**
 * Returns whether some module uses a global without first checking that it exists. A package with such a check has a
 * way to work without the global, which is usually faster.
 * @type {(name: string) => (code: string) => boolean}
 */
const needsGlobal = (name) => (code) => {
  const use = new RegExp(
    `(?<![\\w$.'"])((globalThis|self)\\.)?${name}(\\.\\w|\\()|(instanceof|extends|=) ${name}\\b|[{(,:]\\s*${name}\\s*[,)}]`,
  );
  const check = new RegExp(`typeof ${name} |!globalThis\\.${name}\\b`);
  return code
    .split(/^\/\/ (?=\S+$)/m)
    .some((part) => use.test(part) && !(/^\S*node_modules/.test(part) && check.test(part)));
};

/** Matches a text that begins with the path of a module of the SDK. */
const OF_SDK = /^(\S*(\.weft-sdk|@weft\/sdk)\/|node(-require)?:)/;

/** Some packages compile a module while they load, and wait for it only in code that never runs on a server. */
const WITHOUT_WASM = { "WebAssembly.compile": "$weft.refuseWasm", "WebAssembly.instantiate": "$weft.refuseWasm" };

/** @type {(pattern: RegExp) => (code: string) => boolean} */
const matches = (pattern) => (code) => pattern.test(code);

/** @type {[string, (code: string) => boolean][]} */
const POLYFILLS = [
  ["polyfills/context.ts", matches(/AsyncLocalStorage/)],
  ["polyfills/timer-objects.ts", matches(/\.(unref|refresh|hasRef)(\?\.)?\(/)],
  ["polyfills/node-version.ts", matches(/\bprocess\d*\.(versions\.node|version)\.\w/)],
  ["polyfills/proxies.ts", matches(/\btypes\d*\.isProxy\(/)],
  ["polyfills/caches.ts", needsGlobal("caches")],
  ["polyfills/normalize.ts", matches(/\.normalize\((\)|"NF|\w+\))/)],
  ["polyfills/collation.ts", matches(/\blocaleCompare\b|\.toLocale(Lower|Upper)Case\([^)]/)],
  [
    "polyfills/subtle.ts",
    matches(
      /\.(generateKey|exportKey|(en|de)crypt|derive(Key|Bits)|(un)?wrapKey)\(|"(Ed25519|X25519|HKDF|AES-\w+|ECDH)"/,
    ),
  ],
  [
    "polyfills/derive.ts",
    matches(/"PBKDF2"|(?<!function )\b(pbkdf2|scrypt)(Sync)?\d*\(|\([\w$]*\.?(pbkdf2|scrypt)\d*\)/),
  ],
  ["node_modules/urlpattern-polyfill/index.js", needsGlobal("URLPattern")],
];

/** @type {[RegExp, string][]} */
const GAPS = [
  [/\bIntl\.(Collator|Segmenter|DisplayNames|DurationFormat)\b/g, "$& is not available"],
  [/(?<![\w$.])WebAssembly\.\w+\(|new WebAssembly\./g, "WebAssembly is not available: deploy that module as an actor"],
  [
    /new (WebSocket|EventSource|XMLHttpRequest|WebSocketPair|HTMLRewriter|Worker|BroadcastChannel|SharedArrayBuffer)\(/g,
    "$1 is not available",
  ],
  [
    /(?<![\w$.])caches\.(open|default|match)\b/g,
    "the Cache API stores nothing: use a key-value store for data that must stay",
  ],
  [/"RSA-(OAEP|PSS)"/g, "crypto.subtle does not support RSA-$1"],
  [/\bmodulusLength:/g, "crypto.subtle cannot generate RSA keys: import a key instead"],
  [
    /\bcrypto\w*\.(create(Cipheriv|Decipheriv|Sign|Verify|ECDH)|generateKeyPair\w*|privateEncrypt|p\w+Decrypt)\(/g,
    "node:crypto has no $1: use crypto.subtle",
  ],
];

/** @type {(place: string) => string} */
const ownerOf = (place) => place.match(/.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0] ?? place;

/**
 * Warns about each use in the app's own code. The user cannot change a package, so only its first use of a feature is
 * reported, and only once.
 * @param {import("./options.js").Target} target
 * @param {Bundle} bundle
 */
export function reportGaps({ actor, hasSockets }, { code, map, metafile, output }) {
  const file = `build/.cache/${actor}/warnings.txt`;
  const reported = new Set(
    read(file)
      .split("\n")
      .filter((key) => key.includes("node_modules/")),
  );
  /** @type {(place: string, text: string) => void} */
  const report = (place, text) => {
    const key = `${ownerOf(place)} ${text}`;
    if (!reported.has(key) && !OF_SDK.test(place)) warn(place, text);
    reported.add(key);
  };
  for (const [pattern, text] of GAPS) {
    for (const { 0: found, index } of code.matchAll(pattern)) {
      const place = map.placeAt(code, index);
      if (place)
        report(
          place,
          text.replace(/\$[&1]/, (name) => (name === "$&" ? found : `${new RegExp(pattern.source).exec(found)?.[1]}`)),
        );
    }
  }
  for (const [file, { imports }] of Object.entries(metafile.inputs)) {
    for (const { path, original = "" } of imports) {
      const [, name] = /^node(?:-require)?:(.*)/.exec(path) ?? [];
      if (!name || !isMissing(name, hasSockets) || !output.inputs[file]?.bytesInOutput) continue;
      const line = read(file)
        .split("\n")
        .findIndex((line) => ["'", '"'].some((quote) => line.includes(quote + original + quote)));
      report(`${file}:${line + 1}`, `Weft has no module node:${name}, so its functions throw`);
    }
  }
  writeFileSync(file, [...reported].join("\n"));
}

/**
 * Returns the modules to run before the app, and what esbuild must convert.
 * @param {string} actor
 * @param {Bundle} bundle
 */
export function polyfillsFor(actor, bundle) {
  const parts = bundle.code.split(/^\/\/ (?=\S+$)/m);
  // The SDK's own modules import what they need.
  const code = parts.filter((part) => !OF_SDK.test(part)).join("// ");
  const imports = POLYFILLS.filter(([, isNeeded]) => isNeeded(code)).map(([file]) => SDK + file);
  const context = `${SDK}polyfills/context.ts`;
  const hasSpans = Object.entries(bundle.output.inputs).some(
    ([file, { bytesInOutput }]) => file.endsWith("/otel/context.ts") && bytesInOutput > 0,
  );
  if (hasSpans && !imports.includes(context)) imports.unshift(context);
  const hasBuffer = Object.keys(bundle.output.inputs).some((file) => file.endsWith("/node/buffer.ts"));
  if (hasBuffer || needsGlobal("Buffer")(code)) imports.push(`${SDK}polyfills/buffer.ts`);
  if (code.includes("getBuiltinModule")) imports.push(generated(actor, "builtins", builtinsModule(code)));
  const intl = needsIntl(code);
  if (intl) imports.push(generated(actor, "intl", intlModule(code)));
  else if (usesLocale(code)) imports.push(`${SDK}polyfills/default-locale.ts`);
  // The polyfills themselves use these properties.
  const own = (intl ? "\\p{S}\\p{Z}" : "") + (/\bURLPattern\b/.test(code) ? "\\p{ID_Start}\\p{ID_Continue}" : "");
  const properties = propertiesIn(bundle.code + own);
  const hasProperties = Object.keys(properties).length > 0;
  if (hasProperties) {
    const polyfill = JSON.stringify(`${SDK}polyfills/properties.ts`);
    imports.unshift(
      generated(
        actor,
        "properties",
        `import { addProperties } from ${polyfill}; addProperties(${JSON.stringify(properties)});`,
      ),
    );
  }
  return {
    imports,
    tracksContext: imports.includes(context),
    define: WITHOUT_WASM,
    // esbuild overlooks an escape inside a character class, so it must convert every literal that could have one.
    supported: hasProperties ? { "regexp-sticky-and-unicode-flags": false, "regexp-set-notation": false } : undefined,
  };
}

// Finds the features that a bundle uses and the engine lacks. The build adds a polyfill for each, or warns about it.
// docs/languages/javascript.md has the same two lists.
import { writeFileSync } from "node:fs";
import { intlModule } from "./intl.js";
import { MISSING } from "./node-modules.js";
import { SDK, read, warn } from "./project.js";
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
const needsGlobal = (name) => (code) =>
  code
    .split(/^\/\/ (?=\S+$)/m)
    .some(
      (part) =>
        new RegExp(`(?<![\\w$.'"])${name}[.(]`).test(part) &&
        !(/^\S*node_modules/.test(part) && part.includes(`typeof ${name} `)),
    );

/** @type {(pattern: RegExp) => (code: string) => boolean} */
const matches = (pattern) => (code) => pattern.test(code);

/** @type {[string, (code: string) => boolean][]} */
const POLYFILLS = [
  ["polyfills/process.ts", needsGlobal("process")],
  ["polyfills/buffer.ts", needsGlobal("Buffer")],
  ["polyfills/immediate.ts", needsGlobal("setImmediate")],
  ["polyfills/form-data.ts", matches(/\bformData\b/)],
  [
    "polyfills/response.ts",
    matches(/\.clone\(\)|new (Readable|Transform|Text\w+|\w+ompression)Stream\b|ReadableStream\.from/),
  ],
  // Every Hono app has a method of this name, so only other uses count.
  [
    "polyfills/fetch.ts",
    matches(
      /(?<![\w$.'"/-])(?<!^\s*(async )?)fetch\b(?![:'"]| = )|^\s*fetch\((?![^()]*\) \{$)|\b(globalThis|self|window)\??\.fetch\b/m,
    ),
  ],
  [
    "polyfills/web.ts",
    matches(
      /URL\.(canParse|parse)\b|Text(De|En)coderStream|\.bytes\(\)|for await|asyncIterator|ReadableStream\.from|AbortSignal\.abort/,
    ),
  ],
  ["polyfills/normalize.ts", matches(/\.normalize\((\)|"NF|\w+\))/)],
  ["polyfills/collation.ts", matches(/\.localeCompare\(/)],
  [
    "polyfills/subtle.ts",
    matches(
      /\.(generateKey|exportKey|(en|de)crypt|derive(Key|Bits)|(un)?wrapKey)\(|"(Ed25519|X25519|HKDF|AES-\w+|ECDH)"/,
    ),
  ],
  ["polyfills/derive.ts", matches(/"PBKDF2"|(?<!function )\b(pbkdf2|scrypt)(Sync)?\d*\(|\(\w*\.?(pbkdf2|scrypt)\d*\)/)],
  ["node_modules/urlpattern-polyfill/index.js", needsGlobal("URLPattern")],
];

/** @type {[RegExp, string][]} */
const GAPS = [
  [/\.localeCompare\(/g, "localeCompare compares code points, so B sorts before a, and it throws if it gets a locale"],
  [/\bIntl\.(Collator|Segmenter|DisplayNames|DurationFormat)\b/g, "$& is not available"],
  [/\.toLocale(Lower|Upper)Case\([^)]/g, "the conversion of letter case ignores the locale"],
  [/(?<![\w$.])WebAssembly\.\w+\(|new WebAssembly\./g, "WebAssembly is not available: deploy that module as an actor"],
  [
    /new (WebSocket|EventSource|XMLHttpRequest|Worker|MessageChannel|BroadcastChannel|SharedArrayBuffer)\(/g,
    "$1 is not available",
  ],
  [/(?<![\w$.])caches\.(open|default|match)\b/g, "the Cache API is not available: use a key-value store"],
  [/\bResponse\.error\(/g, "Response.error is not available"],
  [/"RSA-(OAEP|PSS)"/g, "crypto.subtle does not support RSA-$1"],
  [/\bmodulusLength:/g, "crypto.subtle cannot generate RSA keys: import a key instead"],
  [
    /\bcrypto\w*\.(create(Cipheriv|Decipheriv|Sign|Verify|ECDH)|generateKeyPair\w*|p\w+(En|De)crypt)\(/g,
    "node:crypto has no $1: use crypto.subtle",
  ],
];

/** @type {(place: string) => string} */
const ownerOf = (place) => place.match(/.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0] ?? place;

/**
 * Warns about each use in the app's own code. The user cannot change a package, so only its first use of a feature is
 * reported, and only once.
 * @param {string} actor
 * @param {Bundle} bundle
 */
export function reportGaps(actor, { code, map, metafile, output }) {
  const file = `build/.cache/${actor}/warnings.txt`;
  const reported = new Set(
    read(file)
      .split("\n")
      .filter((key) => key.includes("node_modules/")),
  );
  /** @type {(place: string, text: string) => void} */
  const report = (place, text) => {
    const key = `${ownerOf(place)} ${text}`;
    if (!reported.has(key) && !/\.weft-sdk\/|@weft\/sdk\//.test(place)) warn(place, text);
    reported.add(key);
  };
  for (const [pattern, text] of GAPS) {
    for (const { 0: found, index } of code.matchAll(pattern)) {
      const before = code.slice(0, index).split("\n");
      const place = map.placeOf(before.length - 1, before[before.length - 1].length);
      if (place)
        report(
          place,
          text.replace(/\$[&1]/, (name) => (name === "$&" ? found : `${new RegExp(pattern.source).exec(found)?.[1]}`)),
        );
    }
  }
  for (const [file, { imports }] of Object.entries(metafile.inputs)) {
    for (const { path, original = "" } of imports) {
      if (!path.startsWith(`${MISSING}:`) || !output.inputs[file]?.bytesInOutput) continue;
      const line = read(file)
        .split("\n")
        .findIndex((line) => ["'", '"'].some((quote) => line.includes(quote + original + quote)));
      report(
        `${file}:${line + 1}`,
        `Weft has no module node:${path.slice(MISSING.length + 1)}, so its functions throw`,
      );
    }
  }
  writeFileSync(file, [...reported].join("\n"));
}

/**
 * Returns the modules to run before the app, and the syntax that esbuild must convert.
 * @param {string} actor
 * @param {Bundle} bundle
 */
export function polyfillsFor(actor, { code, output }) {
  const imports = POLYFILLS.filter(([, isNeeded]) => isNeeded(code)).map(([file]) => SDK + file);
  /** @type {(name: string, text: string) => string} */
  const generated = (name, text) => {
    writeFileSync(`build/.cache/${actor}/${name}.js`, text);
    return `./build/.cache/${actor}/${name}.js`;
  };
  const intl = /\bIntl\.(?!Collator|Segmenter|DisplayNames|DurationFormat)\w|\.toLocale(Date|Time)?String\(/.test(code);
  if (intl) imports.push(generated("intl", intlModule(code)));
  // The polyfills themselves use these properties.
  const own = (intl ? "\\p{S}\\p{Z}" : "") + (/\bURLPattern\b/.test(code) ? "\\p{ID_Start}\\p{ID_Continue}" : "");
  const properties = propertiesIn(code + own);
  const hasProperties = Object.keys(properties).length > 0;
  if (hasProperties) {
    const polyfill = JSON.stringify(`${SDK}polyfills/properties.ts`);
    imports.unshift(
      generated(
        "properties",
        `import { addProperties } from ${polyfill}; addProperties(${JSON.stringify(properties)});`,
      ),
    );
  }
  const tracksContext = Object.keys(output.inputs).some((file) => file.endsWith("node/async_hooks.ts"));
  return {
    imports,
    supported: {
      // esbuild overlooks an escape inside a character class, so it must convert every literal that could have one.
      ...(hasProperties && { "regexp-sticky-and-unicode-flags": false, "regexp-set-notation": false }),
      ...(tracksContext && { "async-await": false, "async-generator": false, "for-await": false }),
    },
  };
}

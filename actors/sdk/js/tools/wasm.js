// Edits the sections of WebAssembly binaries: removes exports, lists unused imports, and replaces the initial memory.

const [CUSTOM, CORE_MODULE, MEMORY, EXPORT, CODE, DATA, DATA_COUNT] = [0, 1, 5, 7, 10, 11, 12];
const HEADER_LEN = 8;
const PAGE_LEN = 65536;
/** The memory grows in steps of this many pages, so that a host can reuse the machine code of the previous build. */
const PAGES_STEP = 32;
/** A run of this many zero words ends a data segment. */
const GAP_WORDS = 128;

/** @typedef {{ id: number, body: Uint8Array }} Section */

/**
 * Returns an unsigned LEB128 number, and the position after it.
 * @type {(bytes: Uint8Array, at: number) => [number, number]}
 */
function readNumber(bytes, at) {
  let value = 0;
  for (let scale = 1; ; scale *= 128) {
    value += (bytes[at] & 127) * scale;
    if (!(bytes[at++] & 128)) return [value, at];
  }
}

/**
 * Encodes a number that is not negative. The bytes are valid as signed and as unsigned LEB128.
 * @type {(value: number) => Uint8Array}
 */
function number(value) {
  const bytes = [];
  for (; value >= 64; value = Math.floor(value / 128)) bytes.push((value % 128) | 128);
  return Uint8Array.of(...bytes, value);
}

/** @type {(binary: Uint8Array) => Section[]} */
function split(binary) {
  const sections = [];
  for (let at = HEADER_LEN; at < binary.length;) {
    const [len, start] = readNumber(binary, at + 1);
    sections.push({ id: binary[at], body: binary.subarray(start, start + len) });
    at = start + len;
  }
  return sections;
}

/** @type {(original: Uint8Array, sections: Section[]) => Uint8Array} */
const join = (original, sections) =>
  Buffer.concat([
    original.subarray(0, HEADER_LEN),
    ...sections.flatMap(({ id, body }) => [Uint8Array.of(id), number(body.length), body]),
  ]);

/** @type {(module: Uint8Array, names: string[]) => Uint8Array} */
export function withoutExports(module, names) {
  /** @type {(body: Uint8Array) => Uint8Array} */
  const filtered = (body) => {
    const kept = [];
    for (let [, at] = readNumber(body, 0); at < body.length;) {
      const [len, start] = readNumber(body, at);
      const [, end] = readNumber(body, start + len + 1);
      if (!names.includes(Buffer.from(body.subarray(start, start + len)).toString())) kept.push(body.subarray(at, end));
      at = end;
    }
    return Buffer.concat([number(kept.length), ...kept]);
  };
  const sections = split(module).map(({ id, body }) => ({ id, body: id === EXPORT ? filtered(body) : body }));
  return join(module, sections);
}

/**
 * Returns an active data segment for each part of `memory` that is not zero.
 * @type {(memory: ArrayBuffer) => Uint8Array[][]}
 */
function segmentsOf(memory) {
  const words = new Int32Array(memory);
  const segments = [];
  for (let at = 0; at < words.length; at++) {
    if (words[at] === 0) continue;
    const start = at;
    let end = at;
    for (; at < words.length && at < end + GAP_WORDS; at++) if (words[at] !== 0) end = at + 1;
    at--;
    const [address, len] = [start * 4, (end - start) * 4];
    const head = Uint8Array.of(0, 0x41, ...number(address), 0x0b, ...number(len));
    segments.push([head, new Uint8Array(memory, address, len)]);
  }
  return segments;
}

/**
 * Replaces the initial memory of the largest core module in `component`, which is the engine. The engine's only
 * mutable global is its stack pointer, which is the same after every call.
 * @type {(component: Uint8Array, memory: ArrayBuffer) => Uint8Array}
 */
export function withMemory(component, memory) {
  const sections = split(component);
  const modules = sections.filter(({ id }) => id === CORE_MODULE);
  const engine = modules.reduce((largest, module) => (module.body.length > largest.body.length ? module : largest));
  const segments = segmentsOf(memory);
  const pages = Math.ceil(memory.byteLength / PAGE_LEN / PAGES_STEP) * PAGES_STEP;
  const parts = split(engine.body).flatMap((section) => {
    if (section.id === DATA || section.id === DATA_COUNT) return [];
    if (section.id === MEMORY) return [{ id: MEMORY, body: Uint8Array.of(1, 0, ...number(pages)) }];
    if (section.id !== CODE) return [section];
    return [section, { id: DATA, body: Buffer.concat([number(segments.length), ...segments.flat()]) }];
  });
  engine.body = join(engine.body, parts);
  return join(component, sections);
}

/**
 * Tells the host which imports the component never calls, so that they need no link.
 * @type {(component: Uint8Array, names: string[]) => Uint8Array}
 */
export function withUnusedImports(component, names) {
  const section = "weft:unused-imports";
  const body = Buffer.concat([number(section.length), Buffer.from(section + names.join("\n"))]);
  return Buffer.concat([component, Uint8Array.of(CUSTOM), number(body.length), body]);
}

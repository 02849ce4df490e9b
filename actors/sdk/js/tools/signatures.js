// Reads the types of the functions in a WIT world, from the text format of the world's component type.

/** @typedef {import("../runtime/values.ts").Type} Type */
/** @typedef {import("../runtime/values.ts").Signature} Signature */
/** @typedef {Record<string, Record<string, Signature>>} Interfaces The functions of each interface, by their names in JavaScript. */
/** @typedef {{ imports: Interfaces, exports: Interfaces }} Signatures */

/**
 * The index spaces of a component type or an instance type, and its items by their names.
 * @typedef {{ types: any[], instances: Scope[], import: Record<string, any>, export: Record<string, any> }} Scope
 */

/** @type {(name: string) => string} */
const camelCase = (name) => name.toLowerCase().replace(/-(.)/g, (_, letter) => letter.toUpperCase());

/**
 * Parses an S-expression into nested arrays of strings, without its comments.
 * @type {(text: string) => any[]}
 */
function parse(text) {
  /** @type {any[][]} */
  const open = [[]];
  for (const [token, quoted] of text.matchAll(/\(;.*?;\)|"([^"]*)"|[()]|[^\s()]+/g)) {
    if (token === "(") open.unshift([]);
    else if (token === ")") open[1].push(open.shift());
    else if (!token.startsWith("(;")) open[0].push(quoted ?? token);
  }
  return open[0][0];
}

/** @type {(definition: any, scopes: Scope[]) => any} */
function typeOf(definition, scopes) {
  if (definition === undefined) return undefined;
  if (typeof definition === "string") return scopes[0].types[Number(definition)] ?? { kind: definition };

  const [kind, ...parts] = /** @type {any[]} */ (definition);
  const inner = (/** @type {unknown} */ part) => typeOf(part, scopes);
  const all = (/** @type {string} */ word) => parts.filter((part) => part[0] === word);
  const named = (/** @type {string} */ word) =>
    all(word).map(([, name, type]) => ({ name: camelCase(name), type: inner(type) }));
  switch (kind) {
    case "component":
    case "instance":
      return scopeOf(parts, scopes);
    case "eq":
    case "type":
      return inner(parts[0]);
    case "func":
      return { params: named("param"), result: inner(all("result")[0]?.[1]) };
    case "record":
      return { kind, fields: named("field") };
    case "variant":
      return { kind, cases: parts.map(([, name, type]) => ({ name, type: inner(type) })) };
    case "result": {
      const ok = { name: "ok", type: inner(parts.find((part) => part[0] !== "error")) };
      return { kind, cases: [ok, { name: "err", type: inner(all("error")[0]?.[1]) }] };
    }
    case "enum":
      return { kind, names: parts };
    case "flags":
      return { kind, names: parts.map(camelCase) };
    case "tuple":
      return { kind, items: parts.map(inner) };
    case "list":
    case "option":
      return { kind, of: inner(parts[0]) };
    default:
      return { kind: "handle" };
  }
}

/** @type {(declarations: any[][], outer: Scope[]) => Scope} */
function scopeOf(declarations, outer) {
  /** @type {Scope} */
  const scope = { types: [], instances: [], import: {}, export: {} };
  const scopes = [scope, ...outer];

  for (const [word, ...parts] of declarations) {
    if (word === "type") {
      scope.types.push(typeOf(parts[0], scopes));
    } else if (word === "alias") {
      const [how, owner, item] = parts;
      scope.types.push(how === "outer" ? scopes[owner].types[item] : scope.instances[owner].export[item]);
    } else if (word === "import" || word === "export") {
      const [name, [sort, definition]] = parts;
      const item = typeOf(definition, scopes);
      scope[/** @type {"import" | "export"} */ (word)][name] = item;
      if (sort === "type") scope.types.push(item);
      if (sort === "instance") scope.instances.push(item);
    }
  }
  return scope;
}

/**
 * Leaves out the functions of the host's own interfaces, whose values the SDK's modules check.
 * @type {(items: Record<string, any>) => Interfaces}
 */
function interfacesOf(items) {
  const interfaces = Object.entries(items).map(([id, item]) => {
    const isOfHost = /^(wasi|weft|wasmcloud:(bus|messaging|postgres|secrets))[:/]/.test(id);
    const functions = Object.entries(isOfHost ? {} : (item.export ?? {})).filter(([, { params }]) => params);
    const entries = functions.map(([name, type]) => [
      camelCase(name),
      { name: `${id.split("@")[0]}.${name}`, ...type },
    ]);
    return [id, Object.fromEntries(entries)];
  });
  return Object.fromEntries(interfaces);
}

/** @type {(text: string) => Signatures} */
export function signaturesOf(text) {
  const world = typeOf(parse(text), []).types[0].types[0];
  return { imports: interfacesOf(world.import), exports: interfacesOf(world.export) };
}

// Checks the values that an app passes to other actors, because the generated bindings would coerce them.
//
// A check returns a copy in the form that the bindings expect. It converts a value only if nothing is lost, as from `"5"` to `5`.
import { hooks } from "./hooks.ts";

export type Integer = keyof typeof RANGES;
type Field = { name: string; type: Type };
type Case = { name: string; type?: Type };

/** A type of WIT, as tools/signatures.js reads it. */
export type Type =
  | { kind: Integer | "f32" | "f64" | "bool" | "char" | "string" | "handle" }
  | { kind: "list" | "option"; of: Type }
  | { kind: "tuple"; items: Type[] }
  | { kind: "record"; fields: Field[] }
  | { kind: "variant" | "result"; cases: Case[] }
  | { kind: "enum" | "flags"; names: string[] };

export interface Signature {
  name: string;
  params: Field[];
  result?: Type;
}

const RANGES = {
  u8: [0, 255],
  s8: [-128, 127],
  u16: [0, 65_535],
  s16: [-32_768, 32_767],
  u32: [0, 2 ** 32 - 1],
  s32: [-(2 ** 31), 2 ** 31 - 1],
  u64: [0n, 2n ** 64n - 1n],
  s64: [-(2n ** 63n), 2n ** 63n - 1n],
};

/** The classes whose bytes the bindings can copy into a list of each type. */
const ARRAYS: Record<string, string[] | undefined> = {
  u8: ["Uint8Array", "Uint8ClampedArray", "ArrayBuffer", "DataView"],
  s8: ["Int8Array"],
  u16: ["Uint16Array"],
  s16: ["Int16Array"],
  u32: ["Uint32Array"],
  s32: ["Int32Array"],
  u64: ["BigUint64Array"],
  s64: ["BigInt64Array"],
  f32: ["Float32Array"],
  f64: ["Float64Array"],
};

/** A value that does not fit. Each value around it adds its part of the path. */
class Mismatch {
  path = "";
  readonly text: string;

  constructor(expected: string, value: unknown) {
    this.text = `must be ${expected}, but is ${shown(value)}`;
  }
}

/** Quotes no string or object, because it may be a secret. */
function shown(value: unknown): string {
  if (typeof value === "string") return `a string of length ${value.length}`;
  if (Array.isArray(value)) return `an array of length ${value.length}`;
  if (value instanceof Promise) return "a promise: await it first";
  return Object(value) === value ? `an instance of ${Object(value).constructor?.name ?? "Object"}` : String(value);
}

const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof Promise);

function integer(kind: Integer, value: unknown): number | bigint {
  const { 0: min, 1: max } = RANGES[kind];
  const exact = (typeof value === "string" && /^-?\d+$/.test(value) ? BigInt(value) : value) as number | bigint;
  if ((Number.isSafeInteger(exact) || typeof exact === "bigint") && exact >= min && exact <= max) {
    return typeof max === "bigint" ? BigInt(exact) : Number(exact);
  }
  throw new Mismatch(`a ${typeof max === "bigint" ? "bigint" : "whole number"} from ${min} to ${max} (${kind})`, value);
}

function float(kind: "f32" | "f64", value: unknown): number {
  // Postgres returns a `numeric` as a string. Its fraction is rounded like that of any literal.
  const number = typeof value === "string" && /^-?\d{1,15}(\.\d+)?$/.test(value) ? Number(value) : value;
  if (typeof number !== "number") throw new Mismatch(`a number (${kind})`, value);
  if (kind === "f32" && Number.isFinite(number) && !Number.isFinite(Math.fround(number))) {
    throw new Mismatch("within the range of an f32", value);
  }
  return number;
}

function list(of: Type, value: unknown): unknown {
  if (ARRAYS[of.kind]?.includes(Object(value)[Symbol.toStringTag])) return value;
  if (!Array.isArray(value) && !(ArrayBuffer.isView(value) && "length" in value)) throw new Mismatch("an array", value);

  const items = value as unknown[];
  const copy = [];
  for (let at = 0; at < items.length; at++) copy.push(part(at, of, items[at]));
  return copy;
}

function record(fields: Field[], value: unknown): unknown {
  if (!isObject(value) || value instanceof Map) throw new Mismatch("an object", value);

  const copy: Record<string, unknown> = {};
  for (let at = 0; at < fields.length; at++) {
    const { name, type } = fields[at];
    copy[name] = part(name, type, value[name]);
  }
  return copy;
}

function variant(cases: Case[], value: unknown): unknown {
  const found = isObject(value) && cases.find(({ name }) => name === value.tag);
  if (!found) throw new Mismatch(`an object whose tag is one of ${cases.map(({ name }) => name).join(", ")}`, value);
  return { tag: found.name, val: found.type && part("val", found.type, value.val) };
}

function flags(names: string[], value: unknown): unknown {
  if (!isObject(value) || Symbol.iterator in value) throw new Mismatch("an object with a boolean for each flag", value);

  const unknown = Object.keys(value).find((name) => value[name] === true && !names.includes(name));
  if (unknown) throw Object.assign(new Mismatch("absent, because no such flag exists", true), { path: `.${unknown}` });
  return Object.fromEntries(names.map((name) => [name, part(name, { kind: "bool" }, value[name] ?? false)]));
}

/** Whether the bindings represent a value of `type` as `undefined`. An option of such a type has tags instead. */
const isNullable = (type: Type): boolean => type.kind === "option" && !isNullable(type.of);

function fitted(type: Type, value: unknown): unknown {
  switch (type.kind) {
    case "string":
      if (typeof value === "string" && value.isWellFormed()) return value;
      throw new Mismatch(
        typeof value === "string" ? "valid Unicode, without half of a surrogate pair" : "a string",
        value,
      );
    case "char":
      if (typeof value === "string" && value.isWellFormed() && /^.$/su.test(value)) return value;
      throw new Mismatch("a string of one character", value);
    case "bool":
      // SQLite returns booleans as numbers.
      if (typeof value === "boolean" || value === 0 || value === 1) return value;
      throw new Mismatch("a boolean", value);
    case "f32":
    case "f64":
      return float(type.kind, value);
    case "option":
      if (!isNullable(type))
        return variant([{ name: "none" }, { name: "some", type: type.of }], value ?? { tag: "none" });
      return value === undefined || value === null ? undefined : fitted(type.of, value);
    case "list":
      return list(type.of, value);
    case "tuple":
      if (Array.isArray(value) && value.length <= type.items.length)
        return type.items.map((item, at) => part(at, item, value[at]));
      throw new Mismatch(`an array of length ${type.items.length}`, value);
    case "record":
      return record(type.fields, value);
    case "variant":
    case "result":
      return variant(type.cases, value);
    case "enum":
      if (type.names.includes(value as string)) return value;
      throw new Mismatch(`one of ${type.names.join(", ")}`, value);
    case "flags":
      return flags(type.names, value ?? {});
    case "handle":
      return value;
    default:
      return integer(type.kind, value);
  }
}

function part(key: string | number, type: Type, value: unknown): unknown {
  try {
    return fitted(type, value);
  } catch (error) {
    if (error instanceof Mismatch) error.path = (typeof key === "number" ? `[${key}]` : `.${key}`) + error.path;
    throw error;
  }
}

/** Throws a `TypeError` that names the function `owner`, and the place in its value `name`. */
function checked(owner: string, name: string, type: Type | undefined, value: unknown): unknown {
  try {
    return type && fitted(type, value);
  } catch (error) {
    throw error instanceof Mismatch ? new TypeError(`${owner}: \`${name}${error.path}\` ${error.text}`) : error;
  }
}

function fits(type: Type, value: unknown): boolean {
  try {
    fitted(type, value);
    return true;
  } catch {
    return false;
  }
}

/** Whether an object with a `tag` is a value of `type`. Records and flags would ignore that property. */
function fitsWithTag(type: Type | undefined, value: unknown): boolean {
  if (type?.kind === "option" && isNullable(type)) return fitsWithTag(type.of, value);
  if (!type || type.kind === "flags") return false;
  return (type.kind !== "record" || type.fields.some(({ name }) => name === "tag")) && fits(type, value);
}

/** Whether `value` is an `ok` or an `err` around a value of `type`, and not itself such a value. */
const isWrapped = (value: unknown, type: Type | undefined): value is { tag: "ok" | "err"; val: unknown } =>
  isObject(value) && (value.tag === "ok" || value.tag === "err") && !fitsWithTag(type, value);

/** Whether an export has returned a value of its error type, instead of throwing that value. */
function isBareError(value: unknown, ok: Type | undefined, err: Type | undefined): boolean {
  if (value === undefined || !err) return false;
  if (err.kind === "variant") return isObject(value) && "tag" in value && fits(err, value) && !fitsWithTag(ok, value);
  if (err.kind === "record" && !err.fields.some(({ name }) => name in Object(value))) return false;
  return (err.kind === "enum" || err.kind === "record") && fits(err, value) && !(ok && fits(ok, value));
}

/** Checks what an export has returned. An error that it has returned counts as if it had been thrown. */
function answerOf(name: string, type: Type | undefined, value: unknown): unknown {
  if (value instanceof Error) throw value;
  if (!isWrapped(value, type)) return checked(name, "result", type, value);
  if (value.tag === "err") throw { payload: value.val };
  return checked(name, "result", type, value.val);
}

hooks.checkInteger = (kind, value) => checked("a function of the host", "an integer", { kind }, value);

hooks.checkArguments = ({ name, params }, args) =>
  params.map((param, at) => checked(name, param.name, param.type, args[at]));

hooks.runExport = async (signature, implementation, args) => {
  const answer = await checkedAnswer(signature, implementation, args);
  if (hooks.loop && !hooks.isBuilding) await hooks.loop.finishCall();
  return answer;
};

const checkedAnswer: typeof hooks.runExport = async ({ name, result }, implementation, args) => {
  if (result?.kind !== "result") return answerOf(name, result, await implementation(...args));

  const { 0: ok, 1: err } = result.cases;
  try {
    const value = await implementation(...args);
    if (isBareError(value, ok.type, err.type)) throw { payload: value };
    return { tag: "ok", val: answerOf(name, ok.type, value) };
  } catch (thrown) {
    const error = hooks.errorOf(thrown, !err.type || err.type.kind === "string");
    return { tag: "err", val: checked(name, "error", err.type, error) };
  }
};

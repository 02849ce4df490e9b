// Reads and writes the bodies of forms.
import { Blob, File, FormData, sharing } from "./blob.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const invalid = () => new TypeError("the body is not valid multipart/form-data");

function startsWith(bytes: Uint8Array, part: Uint8Array, at: number): boolean {
  for (let i = 0; i < part.length; i++) if (bytes[at + i] !== part[i]) return false;
  return true;
}

function find(bytes: Uint8Array, part: Uint8Array, from: number): number {
  let at = bytes.indexOf(part[0], from);
  while (at >= 0 && !startsWith(bytes, part, at)) at = bytes.indexOf(part[0], at + 1);
  return at;
}

// Returns the parameters of a header such as `form-data; name="file"`, keyed by lowercase name.
function parameters(header: string): Map<string, string> {
  const found = new Map<string, string>();
  for (const [, name, quoted, plain] of header.matchAll(
    /;\s*([\w*-]+)\s*=\s*(?:"((?:\\"(?!\s*(?:;|$))|[^"])*)"|([^;\s]*))/g,
  )) {
    found.set(name.toLowerCase(), quoted?.replaceAll('\\"', '"') ?? plain);
  }
  return found;
}

// Browsers percent-encode line feeds, carriage returns and double quotes in field names and file names.
const unescaped = (name: string) => name.replace(/%(0A|0D|22)/g, decodeURIComponent);

function append(form: FormData, head: string, content: Uint8Array<ArrayBuffer>): void {
  const header = (name: string) => head.match(new RegExp(`^${name}:(.*)$`, "im"))?.[1].trim();
  const names = parameters(header("content-disposition") ?? "");
  if (!names.has("name")) throw invalid();
  const encoded = names.get("filename*")?.match(/^utf-8'[^']*'(.*)$/i)?.[1];
  const filename = encoded === undefined ? names.get("filename") : decodeURIComponent(encoded);
  const type = header("content-type") ?? "text/plain";
  const file = filename === undefined ? undefined : sharing(new File([], unescaped(filename), { type }), [content]);
  form.append(unescaped(names.get("name")!), file ?? decoder.decode(content));
}

function parse(bytes: Uint8Array<ArrayBuffer>, boundary?: string): FormData {
  if (!boundary) throw invalid();
  const [delimiter, blankLine, dashes] = [`\r\n--${boundary}`, "\r\n\r\n", "--"].map((text) => encoder.encode(text));
  const form = new FormData();
  // The first delimiter needs no line break before it.
  let at = startsWith(bytes, delimiter.subarray(2), 0) ? -2 : find(bytes, delimiter, 0);
  if (at === -1) throw invalid();
  for (at += delimiter.length; !startsWith(bytes, dashes, at); at += delimiter.length) {
    const [start, headEnd] = [at, find(bytes, blankLine, at)];
    at = find(bytes, delimiter, start);
    if (headEnd < 0 || at < headEnd + 2) throw invalid();
    append(form, decoder.decode(bytes.subarray(start, headEnd)), bytes.subarray(headEnd + blankLine.length, at));
  }
  return form;
}

/** Takes over the buffer of `bytes`. */
export function parseForm(bytes: Uint8Array<ArrayBuffer>, type: string): FormData {
  if (/^\s*multipart\/form-data\s*(;|$)/i.test(type)) return parse(bytes, parameters(type).get("boundary"));
  if (!/^\s*application\/x-www-form-urlencoded\s*(;|$)/i.test(type)) {
    throw new TypeError(`a body of the type ${JSON.stringify(type)} is not a form`);
  }
  const form = new FormData();
  // The constructor would remove a leading question mark.
  for (const [name, value] of new URLSearchParams(`&${decoder.decode(bytes)}`)) form.append(name, value);
  return form;
}

const withCrLf = (text: string) => text.replace(/\r\n?|\n/g, "\r\n");
const escaped = (name: string) => name.replace(/[\n\r"]/g, encodeURIComponent);

/** Returns the multipart body of a form, with the boundary in its type. */
export function encodeForm(form: FormData): Blob {
  const boundary = `form-${crypto.randomUUID()}`;
  const parts = [...form].flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name="${escaped(withCrLf(name))}"`;
    if (typeof value === "string") return [`${head}\r\n\r\n${withCrLf(value)}\r\n`];
    const type = value.type || "application/octet-stream";
    return [`${head}; filename="${escaped(value.name)}"\r\nContent-Type: ${type}\r\n\r\n`, value, "\r\n"];
  });
  return new Blob([...parts, `--${boundary}--\r\n`], { type: `multipart/form-data; boundary=${boundary}` });
}

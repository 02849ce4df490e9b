// Finds the file for a path among a Worker's static assets, by Cloudflare's rules for HTML.
import ignore, { type Ignore } from "ignore";
import { read } from "../../src/files.ts";
import { statOf } from "../../src/files/descriptors.ts";

/** Where `weft import` mounts the assets. */
export const FOLDER = "/assets";
/** The files that configure the assets, and the code of the Worker, which some frameworks put beside its assets. */
const NEVER_SERVED = /^\/(\.assetsignore$|_headers$|_redirects$|_worker\.js($|\/))/;

/** Returns the text of a file that configures the assets, or an empty string. */
export function settingsIn(name: string): string {
  const bytes = read(`${FOLDER}/${name}`) ?? new Uint8Array();
  return new TextDecoder(bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8").decode(bytes);
}

let ignored: Ignore | undefined;

export function exists(path: string): boolean {
  // Another spelling of a path must not get past the rules.
  if (/\/\.{0,2}(\/|$)|\0/.test(path) || NEVER_SERVED.test(path) || !statOf(FOLDER + path)?.isFile) return false;
  ignored ??= ignore().add(settingsIn(".assetsignore"));
  return !ignored.ignores(path.slice(1));
}

/** Returns the file whose proper address is `path`. */
function fileAt(path: string, handling: string): string | undefined {
  if (path === "/") return ["/index.html"].find(exists);
  if (/\.html$|\/index$/.test(path)) return undefined;
  if (path.endsWith("/")) {
    const candidates = [
      `${path}index.html`,
      ...(handling === "force-trailing-slash" ? [`${path.slice(0, -1)}.html`] : []),
    ];
    return handling === "drop-trailing-slash" ? undefined : candidates.find(exists);
  }
  const pages = { "force-trailing-slash": [], "drop-trailing-slash": [".html", "/index.html"] }[handling] ?? [".html"];
  return ["", ...pages].map((ending) => path + ending).find(exists);
}

/** Returns the file that `path` means, and the address under which that file is served. */
export function find(path: string, handling = "auto-trailing-slash"): { file: string; address: string } | undefined {
  const proper = handling === "none" ? undefined : fileAt(path, handling);
  if (proper) return { file: proper, address: path };
  const exact = exists(path) ? { file: path, address: path } : undefined;
  if (handling === "none" || (exact && !path.endsWith(".html"))) return exact;
  const base = path.replace(/(\/index\.html|\/index|\.html|\/)$/, "");
  const addresses = /\/index(\.html)?$/.test(path) ? [`${base}/`, base] : [base, `${base}/`];
  for (const address of addresses.filter((other) => other !== "" && other !== path)) {
    const file = fileAt(address, handling);
    if (file && file !== address && (!exact || file === path)) return { file, address };
  }
  return exact;
}

/** Returns the nearest `404.html` above `path`. */
export function notFoundPage(path: string): string | undefined {
  const names = path.split("/", 64);
  return names
    .slice(1)
    .map((_, at) => `${names.slice(0, at + 1).join("/")}/404.html`)
    .findLast(exists);
}

// The rules in `_redirects` and `_headers` of a Worker's static assets.
import { settingsIn } from "./files.ts";

type Parts = Record<string, string>;

const STATUSES = [200, 301, 302, 303, 307, 308];

export const escaped = (text: string): string => text.replace(/[\\^$.+?()[\]{}|]/g, "\\$&");
const isDynamic = (pattern: string): boolean => /\*|:[a-z]/i.test(pattern);

const linesIn = (name: string): string[] =>
  settingsIn(name)
    .split(/\r\n?|\n/)
    .map((line) => line.trim())
    .filter((line) => line && !line.startsWith("#"));

/** Returns the values of the placeholders and of `*`, if `url` matches. */
function match(pattern: string, url: URL): Parts | undefined {
  const subject = pattern.startsWith("https://") ? `https://${url.hostname}${url.pathname}` : url.pathname;
  const encoded = pattern.replace(/[^ -~]+/g, encodeURI);
  if (!isDynamic(pattern)) return encoded === subject ? {} : undefined;
  const names: string[] = [];
  const source = escaped(encoded).replace(
    /\*|:([a-z]\w*)/gi,
    (_, name) => (names.push(name ?? "splat"), name ? "([^/]+)" : "(.*)"),
  );
  const found = new RegExp(`^${source}$`).exec(subject);
  return found ? Object.fromEntries(names.map((name, at) => [name, found[at + 1]])) : undefined;
}

const filled = (text: string, parts: Parts): string =>
  text.replace(/:([a-z]\w*)/gi, (all, name) => (Object.hasOwn(parts, name) ? parts[name] : all));

/** Returns the target of the first rule for `url`. The status 200 means that the target is served instead. */
export function redirectFor(url: URL): { location: string; status: number } | undefined {
  for (const line of linesIn("_redirects")) {
    const [from, to, status = "302", ...rest] = line.replace(/\s+#.*/, "").split(/\s+/);
    const parts = match(from.replace(/^\/?/, "/"), url);
    // Cloudflare drops a rule such as `/* /index.html 200`, because its target would lead back to it.
    if (!parts || (/\/\*?$/.test(from) && /^\/(.*\/)?index(\.html)?$/.test(to))) continue;
    const isRemote = /^https?:\/\//.test(to);
    if (!to || rest.length > 0 || !STATUSES.includes(Number(status)) || (isRemote && status === "200")) {
      console.warn(`this rule in _redirects is invalid, and has no effect: ${line}`);
      continue;
    }
    // The client's part of a path must not turn that path into the address of another site.
    const target = new URL(
      isRemote ? filled(to, parts) : `/${filled(to, parts)}`.replace(/[/\\]{2,}/g, "/"),
      url.origin,
    );
    target.search ||= url.search;
    return { location: isRemote ? target.href : target.href.slice(target.origin.length), status: Number(status) };
  }
  return undefined;
}

/** The first rule for a header replaces the default value, and further rules add values. */
export function applyHeaders(url: URL, headers: Headers): void {
  const seen = new Set<string>();
  let parts: Parts | undefined;
  for (const line of linesIn("_headers")) {
    const [, name, value] = /^([\w-]+)\s*:\s*(.*)/.exec(line) ?? [];
    if (/^(\/|https:\/\/)/.test(line)) parts = match(line, url);
    else if (!parts) continue;
    else if (line.startsWith("!")) headers.delete(line.slice(1).trim());
    else if (!name) console.warn(`this line in _headers is invalid, and has no effect: ${line}`);
    else {
      headers[seen.has(name.toLowerCase()) ? "append" : "set"](name, filled(value, parts));
      seen.add(name.toLowerCase());
    }
  }
}

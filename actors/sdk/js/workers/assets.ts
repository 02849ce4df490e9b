// Serves a Worker's static assets from the actor's `files`, before the Worker's own handler and through its binding.
import mime from "mime";
import { read } from "../src/files.ts";
import { FOLDER, exists, find, notFoundPage } from "./assets/files.ts";
import { applyHeaders, escaped, redirectFor } from "./assets/rules.ts";
import { digestOf } from "./digests.ts";
import { following } from "./edge.ts";
import { optional } from "./entrypoints.ts";

/** The keys of `assets` in the Worker's configuration. */
interface Settings {
  html_handling?: string;
  not_found_handling?: string;
  run_worker_first?: boolean | string[];
}

type Answer = { status: number; file?: string; location?: string };

let settings: Settings = {};

function decoded(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function fallbackFor(path: string): Answer | undefined {
  if (settings.not_found_handling === "404-page") return { status: 404, file: notFoundPage(path) };
  return settings.not_found_handling === "single-page-application" && exists("/index.html")
    ? { status: 200, file: "/index.html" }
    : undefined;
}

function answerFor(method: string, url: URL, usesFallback: boolean): Answer | undefined {
  const rule = redirectFor(url);
  if (rule && rule.status !== 200) return rule;
  const wanted = rule ? rule.location.split(/[?#]/)[0] : url.pathname;
  const path = wanted.split("/").map(decoded).join("/").replace(/\/+/g, "/");
  const found = find(path, settings.html_handling);
  const answer = found ? { status: 200, file: found.file } : usesFallback ? fallbackFor(path) : undefined;
  if (!answer?.file) return answer;
  if (method !== "GET" && method !== "HEAD") return { status: 405 };
  // Each file has one address, so that a Worker which guards that address sees all requests for the file.
  const address = (found?.address ?? path).split("/").map(encodeURIComponent).join("/");
  return address === wanted ? answer : { status: 307, location: address + url.search };
}

async function responseOf(request: Request, url: URL, { status, file, location }: Answer): Promise<Response> {
  const [headers, bytes] = [new Headers(location ? { location } : {}), file ? read(FOLDER + file) : undefined];
  if (file && bytes) {
    const [type, etag] = [mime.getType(file), `"${await digestOf("MD5", bytes)}"`];
    if (type) headers.set("content-type", type.startsWith("text/") ? `${type}; charset=utf-8` : type);
    headers.set("etag", etag);
    if (status === 404) headers.set("cache-control", "no-store");
    else if (!request.headers.has("authorization")) headers.set("cache-control", "public, max-age=0, must-revalidate");
    if (request.headers.get("if-none-match")?.includes(etag)) status = 304;
  }
  applyHeaders(url, headers);
  return new Response(status === 304 ? null : bytes, { status, headers, encodeBody: "manual" } as ResponseInit);
}

async function fetchAsset(request: Request): Promise<Response> {
  const url = new URL(request.url);
  return responseOf(request, url, answerFor(request.method, url, true) ?? { status: 404 });
}

async function route(request: Request, hasCode: boolean): Promise<Response | undefined> {
  const [url, first] = [new URL(request.url), settings.run_worker_first];
  const patterns = Array.isArray(first) ? first : [];
  const isListed = (sign: string) =>
    patterns.some((pattern) => new RegExp(`^${escaped(pattern).replaceAll("*", ".*")}$`).test(sign + url.pathname));
  if (isListed("!")) return fetchAsset(request);
  if (first === true || isListed("")) return undefined;
  if (!hasCode) return fetchAsset(request);
  const answer = answerFor(
    request.method,
    url,
    patterns.length > 0 || request.headers.get("sec-fetch-mode") === "navigate",
  );
  return answer && responseOf(request, url, answer);
}

export function serveAssets(given: Settings): void {
  settings = given;
  optional.assets = route;
}

export const bind = (): object => ({
  fetch: async (...args: [Request, RequestInit?]): Promise<Response> => following(fetchAsset, new Request(...args)),
});

// The responses of the URLs that need no network: `data:` and `blob:`.
import { define } from "../hooks.ts";
import { STATE } from "./idl.ts";
import { Response } from "./response.ts";

const blobs = new Map<string, Blob>();
let created = 0;

define(URL, "createObjectURL", (blob: Blob): string => {
  if (!(blob instanceof Blob)) throw new TypeError("createObjectURL needs a Blob");
  const url = `blob:null/${++created}`;
  blobs.set(url, blob);
  return url;
});
define(URL, "revokeObjectURL", (url: string): void => void blobs.delete(`${url}`));

function ofData(url: string): Response | undefined {
  const [, type, base64, text] = /^data:\s*(.*?)\s*(;\s*base64\s*)?,(.*)$/is.exec(url) ?? [];
  if (text === undefined) return undefined;
  // The parser has encoded all characters beyond ASCII, so each character is one byte.
  const binary = text.replace(/%([\da-f]{2})/gi, (_, code) => String.fromCharCode(parseInt(code, 16)));
  const bytes = Uint8Array.from(base64 ? atob(binary) : binary, (character) => character.charCodeAt(0));
  const fullType = type.startsWith(";")
    ? `text/plain${type}`
    : type.includes("/")
      ? type
      : "text/plain;charset=US-ASCII";
  return new Response(bytes, { headers: { "content-type": fullType } });
}

export function localResponse({ href, protocol }: URL): Response {
  const url = href.split("#")[0];
  const response = blobs.has(url) ? new Response(blobs.get(url)) : ofData(url);
  if (!response) throw new TypeError(`fetch cannot load this URL with the scheme ${protocol}`);
  Object.assign(response[STATE], { url, statusText: "OK", type: "basic" });
  return response;
}

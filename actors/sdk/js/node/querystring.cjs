// The package `querystring-es3`, whose parser throws on a percent sign that starts no valid escape.
const base = require("querystring-es3");

/** @type {(text: string) => string} */
const unescape = (text) => `${new URLSearchParams(`a=${text.replace(/[&+]/g, encodeURIComponent)}`).get("a")}`;

/** @type {(text: unknown, ...options: unknown[]) => object} */
function parse(text, ...options) {
  const repaired =
    typeof text === "string" ? text.replace(/(%[0-9a-f]{2})+|%/gi, (part) => encodeURIComponent(unescape(part))) : text;
  return base.parse(repaired, ...options);
}

module.exports = { ...base, parse, decode: parse, escape: encodeURIComponent, unescape };

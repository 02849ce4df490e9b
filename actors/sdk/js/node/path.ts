// Node's own code for POSIX paths, with the members that Node has added since. pathe, which unenv uses, takes a
// backslash for a separator.
import path from "path-browserify";
import { matchesGlob, win32 } from "pathe";

const { format } = path;

export default Object.assign(path, {
  ...{ matchesGlob, win32 },
  format: (parts: { ext?: string }): string => format({ ...parts, ext: parts.ext?.replace(/^[^.]/, ".$&") }),
  toNamespacedPath: (text: string): string => text,
});

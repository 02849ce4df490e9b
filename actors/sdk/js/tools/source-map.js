// Maps positions in the bundle to the files and lines of the sources.
import { decode } from "@jridgewell/sourcemap-codec";
import { posix } from "node:path";

export class SourceMap {
  /** @param {string} json The source map of a bundle in build/. */
  constructor(json) {
    const { sources, mappings } = JSON.parse(json);
    /** @type {string[]} */
    this.files = sources.map((/** @type {string} */ file) =>
      file.startsWith("../") ? posix.join("build", file) : file,
    );
    this.rows = decode(mappings);
  }

  /**
   * Returns `FILE:LINE` for a line and a column of the bundle, which both count from 0.
   * @param {number} line
   * @param {number} column
   */
  placeOf(line, column) {
    const row = this.rows[line] ?? [];
    const [, file, sourceLine] = row.findLast(([start]) => start <= column) ?? row[0] ?? [];
    return file === undefined || sourceLine === undefined ? undefined : `${this.files[file]}:${sourceLine + 1}`;
  }

  /**
   * The form that runtime/stack.ts reads. The first line lists the files. Each further line belongs to a line of the
   * bundle, and has `COLUMN,FILE,LINE` for each column at which the source line changes.
   */
  compact() {
    const rows = this.rows.map((row) =>
      row
        .filter(([, file, line], at) => line !== undefined && (row[at - 1]?.[1] !== file || row[at - 1]?.[2] !== line))
        .map(([column, file, line]) => `${column},${file},${line}`)
        .join(" "),
    );
    return [JSON.stringify(this.files), ...rows].join("\n");
  }
}

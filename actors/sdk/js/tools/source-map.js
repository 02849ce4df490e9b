// Maps positions in the bundle to the files and lines of the sources.
import { decode } from "@jridgewell/sourcemap-codec";
import { posix } from "node:path";
import { unescape } from "node:querystring";

export class SourceMap {
  /**
   * @param {string[]} files
   * @param {import("@jridgewell/sourcemap-codec").SourceMapMappings} rows
   */
  constructor(files, rows) {
    this.files = files;
    this.rows = rows;
  }

  /** @param {string} json The source map of a bundle in build/. */
  static of(json) {
    const { sources, mappings } = JSON.parse(json);
    const inProject = (/** @type {string} */ file) => (/^[\w-]+:|^\(/.test(file) ? file : posix.join("build", file));
    return new SourceMap(sources.map(unescape).map(inProject), decode(mappings));
  }

  /**
   * Returns the map for the result of a transformation of the bundle.
   * @param {string} json The source map of that transformation.
   */
  after(json) {
    const rows = decode(JSON.parse(json).mappings).map((row) =>
      row.map(([start, , line = 0, column = 0]) => {
        const segment = this.#segmentAt(line, column);
        return /** @type {typeof segment} */ ([start, ...segment.slice(1)]);
      }),
    );
    return new SourceMap(this.files, rows);
  }

  /** @param {number} line @param {number} column */
  #segmentAt(line, column) {
    const row = this.rows[line] ?? [];
    let low = 0;
    for (let high = row.length; high - low > 1;) {
      const middle = (low + high) >> 1;
      if (row[middle][0] <= column) low = middle;
      else high = middle;
    }
    return row[low] ?? [0];
  }

  /**
   * Returns `FILE:LINE` for an offset in `code`, which is the bundle.
   * @param {string} code
   * @param {number} offset
   */
  placeAt(code, offset) {
    const before = code.slice(0, offset).split("\n");
    return this.placeOf(before.length - 1, before[before.length - 1].length);
  }

  /**
   * Returns `FILE:LINE` for a line and a column of the bundle, which both count from 0.
   * @param {number} line
   * @param {number} column
   */
  placeOf(line, column) {
    const [, file, sourceLine] = this.#segmentAt(line, column);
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

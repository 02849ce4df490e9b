// Turns the rows of a Drizzle query into objects. Drizzle inspects the class of a column for each value, which takes half of a
// request's time in an interpreter. This function inspects it once for each query, and leaves unusual queries to Drizzle.

/**
 * @typedef {{ path: string[], field: object }[]} Columns
 * @typedef {{ mapFromDriverValue(value: unknown): unknown }} Decoder
 * @typedef {(columns: Columns, row: unknown[], isRequired?: Record<string, boolean>) => object} MapRow
 */

/** @type {(mapAnyRow: MapRow, decoderOf: (field: object) => Decoder | undefined) => MapRow} */
export function rowMapper(mapAnyRow, decoderOf) {
  /** @type {Columns | undefined} */
  let planned;
  /** @type {{ group?: string, name: string, decoder: Decoder, isFirst: boolean }[] | undefined} */
  let plan;

  /** @type {(columns: Columns) => typeof plan} */
  function planOf(columns) {
    const steps = [];
    const groups = new Set();
    for (const { path, field } of columns) {
      const [decoder, group] = [decoderOf(field), path.length === 2 ? path[0] : undefined];
      if (!decoder || path.length > 2) return undefined;
      steps.push({ group, name: path[path.length - 1], decoder, isFirst: !groups.has(group) });
      groups.add(group);
    }
    return steps;
  }

  return (columns, row, isRequired) => {
    if (columns !== planned) [planned, plan] = [columns, planOf(columns)];
    const steps = plan;
    if (!steps) return mapAnyRow(columns, row, isRequired);
    // In an outer join, Drizzle may replace a whole group of columns with null.
    for (const table in isRequired) if (!isRequired[table]) return mapAnyRow(columns, row, isRequired);
    /** @type {Record<string, unknown>} */
    const result = {};
    for (let at = 0; at < steps.length; at++) {
      const { group, name, decoder, isFirst } = steps[at];
      const value = row[at] === null ? null : decoder.mapFromDriverValue(row[at]);
      if (group === undefined) result[name] = value;
      else if (isFirst) result[group] = { [name]: value };
      else /** @type {typeof result} */ (result[group])[name] = value;
    }
    return result;
  };
}

/** The types of the admin API, which `npm run types` generates from its OpenAPI document. */
type Api = import("../api-types").components["schemas"];
type Routes = import("../api-types").paths;
type Answer<Path extends keyof Routes> = Routes[Path] extends {
  get: { responses: { 200: { content: { "application/json": infer Body } } } };
}
  ? Body
  : Record<string, string>[];

type Sample = Api["StatsSample"] & { start: number };

/** Parameters of an address. Those that are empty are left out. */
type Query = Record<string, string | number | boolean | null | undefined>;

/** The title of a column, its cell, and a class for both. */
type Column<Row> = [unknown, (row: Row) => unknown, string?];

/** Reads what a page needs, and returns its content. */
type View = (reader: import("./api.js").Reader, params: Record<string, string>) => Promise<unknown>;

// What the Hono actor and the Node.js baseline share.
export const WORLD = "SELECT id, randomnumber FROM world WHERE id = $1";
export const ARTICLES = "SELECT * FROM article WHERE id <= $1";

/** @param {number} first */
export const twentyIds = (first) => Array.from({ length: 20 }, (_, at) => first + at);

/**
 * Adds the 25 routes that no workload requests.
 * @param {import("hono").Hono} app
 */
export function addOtherRoutes(app) {
  app.get("/health", (c) => c.text("ok"));
  for (let number = 0; number < 12; number++) {
    app.on(["GET", "POST"], `/api/r${number}`, (c) => c.text(c.req.method));
    app.on(["GET", "PUT", "DELETE"], `/api/r${number}/:id`, (c) => c.text(`${c.req.param("id")}`));
  }
}

// What the Hono actor and the Node.js baseline share.
export const WORLD = "SELECT id, randomnumber FROM world WHERE id = $1";
export const UPDATE = "UPDATE world SET randomnumber = $1 WHERE id = $2";
export const FORTUNES = "SELECT id, message FROM fortune";
export const ARTICLES = "SELECT * FROM article WHERE id <= $1";

export const random = () => 1 + Math.floor(Math.random() * 10000);
/** The ids are sorted, so that two batches cannot deadlock. */
export const twentyIds = () => Array.from({ length: 20 }, random).sort((a, b) => a - b);

/** @type {Record<string, string>} */
const ESCAPES = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;" };

/** @param {{ id: number, message: string }[]} rows */
export function page(rows) {
  rows.push({ id: 0, message: "One more." });
  rows.sort((a, b) => (a.message < b.message ? -1 : 1));
  const lines = rows.map(
    ({ id, message }) => `<tr><td>${id}</td><td>${message.replace(/[&<>"]/g, (c) => ESCAPES[c])}</td></tr>`,
  );
  return `<!DOCTYPE html><table>${lines.join("")}</table>`;
}

// A Hyperdrive binding. Its address makes the package pg use a named SQL link (pg/connection.ts), so it has no real credentials.

export function bind(link: string): object {
  const host = `${link}.internal`;
  return {
    host,
    port: 5432,
    user: "weft",
    password: "none",
    database: link,
    connectionString: `postgres://weft:none@${host}:5432/${link}`,
  };
}

// The module `cloudflare:sockets`, which drivers import under the condition `workerd`.

export function connect(): never {
  throw new Error(
    "Weft does not provide cloudflare:sockets: use fetch, or reach Postgres with the package pg and a SQL link",
  );
}

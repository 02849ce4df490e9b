apiVersion: weft/v1
name: backed
actors:
  tables:
    component: sql.wasm
    links:
      weft:sql: { provider: db }
  driver:
    component: backend.wasm
    links:
      wasi:sockets: { allow: ["tcp://127.0.0.1:24223"] }
providers:
  db: { capability: sql, backend: actor, actor: driver, config: { url: "redis://app:${secret:password}@127.0.0.1:24223" } }
routes:
  - { actor: tables, path: / }

apiVersion: weft/v1
name: work
actors:
  front:
    component: resilient.wasm
    links:
      wasi:keyvalue: { provider: values }
      weft:sql: { provider: db }
      test:resilient/work: { actor: back, queue: db, retries: 0 }
  back:
    component: resilient.wasm
    links:
      wasi:keyvalue: { provider: values }
      weft:sql: { provider: db }
      test:resilient/work: { actor: back }
providers:
  db: { capability: sql, backend: sqlite }
  values:
    capability: key-value
    backend: redb
    backup: { every: "@yearly", to: safe, keep: 1 }
  safe: { capability: blob-store, backend: fs }
routes:
  - { actor: front, path: / }

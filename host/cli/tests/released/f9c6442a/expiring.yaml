apiVersion: weft/v1
name: expiring
actors:
  front:
    component: resilient.wasm
    links:
      wasi:keyvalue: { provider: values }
      weft:sql: { provider: db }
      test:resilient/work: { actor: front }
providers:
  db: { capability: sql, backend: sqlite }
  values: { capability: key-value, backend: nats }
routes:
  - { actor: front, path: / }

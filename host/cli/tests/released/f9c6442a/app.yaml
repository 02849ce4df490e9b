apiVersion: weft/v1
name: kept
actors:
  values:
    component: kv.wasm
    links:
      wasi:keyvalue: { provider: values }
  tables:
    component: sql.wasm
    links:
      weft:sql: { provider: tables }
  objects:
    component: blob.wasm
    links:
      wasi:blobstore: { provider: objects }
  reader:
    component: secret.wasm
    secrets:
      password: secret:password
  caller:
    component: caller.wasm
    links:
      test:call: { actor: callee }
  callee:
    component: callee.wasm
    links:
      test:call/echo: { actor: callee }
    limits: { timeout: 10s, memory: 32MiB, concurrency: 50 }
providers:
  values: { capability: key-value, backend: redb }
  tables: { capability: sql, backend: sqlite }
  objects: { capability: blob-store, backend: fs }
routes:
  - { actor: values, path: /values, stripPrefix: true }
  - { actor: tables, path: /tables, stripPrefix: true }
  - { actor: objects, path: /objects, stripPrefix: true }
  - { actor: reader, path: /reader, stripPrefix: true }
  - { actor: caller, path: / }

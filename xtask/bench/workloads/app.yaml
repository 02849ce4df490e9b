# This manifest only builds the Hono actor. The second build is for the host of `--before`, which may have no batches.
apiVersion: weft/v1
name: workloads
actors:
  api:
    component: build/api.wasm
    build: node .weft-sdk/js/build.js api && node .weft-sdk/js/build.js api --portable --condition before
    links: { weft:sql: { provider: db } }
providers:
  db: { capability: sql, backend: sqlite }

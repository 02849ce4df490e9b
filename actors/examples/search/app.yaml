apiVersion: weft/v1
name: search
protectCallers: true
description: Semantic search with all-MiniLM-L6-v2, which runs inside the actor.
actors:
  api:
    component: target/wasm32-wasip2/release/api.wasm
    build: sh download.sh && cargo build --locked --release --target wasm32-wasip2 --target-dir target --package api
    sources: [api, embedder, wit, download.sh, Cargo.toml, Cargo.lock]
    files: [model]
    # Each host loads the model once, and all instances share that memory.
    preinitialize: true
    links:
      weft:sql: { provider: db }
providers:
  db: { capability: sql, backend: sqlite, migrations: migrations }
routes:
  - { path: /, actor: api }

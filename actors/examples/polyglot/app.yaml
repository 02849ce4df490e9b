apiVersion: weft/v1
name: polyglot
protectCallers: true
description: One request that passes through actors in eight languages.
actors:
  api:
    component: build/api.wasm
    build: npm ci --silent --prefix api && npm run --silent --prefix api build && weft compile api --module build/api.core.wasm
    sources: [api, wit]
    links:
      wasi:keyvalue: { provider: key-value }
      app:actors/in-go: { actor: in-go }
  in-go:
    component: build/in-go.wasm
    build: weft compile in-go --lang go
    sources: [in-go, wit, go.mod]
    links:
      app:actors/in-c: { actor: in-c }
  in-c:
    component: build/in-c.wasm
    build: weft compile in-c --lang c
    sources: [in-c, wit]
    links:
      app:actors/in-cpp: { actor: in-cpp }
  in-cpp:
    component: build/in-cpp.wasm
    build: weft compile in-cpp --lang cpp
    sources: [in-cpp, wit]
    links:
      app:actors/in-zig: { actor: in-zig }
  in-zig:
    component: build/in-zig.wasm
    build: weft compile in-zig --lang zig
    sources: [in-zig, wit]
    preinitialize: true
    links:
      app:actors/in-rust: { actor: in-rust }
  in-rust:
    component: target/wasm32-wasip2/release/in_rust.wasm
    build: cargo build --release --target wasm32-wasip2 --target-dir target --manifest-path in-rust/Cargo.toml
    sources: [in-rust, wit, Cargo.toml, Cargo.lock]
    links:
      app:actors/in-python: { actor: in-python }
  in-python:
    component: build/in-python.wasm
    build: python3 .weft-sdk/python/build.py in-python
    sources: [in-python, wit, requirements.txt]
    links:
      app:actors/in-typescript: { actor: in-typescript }
  in-typescript:
    component: build/in-typescript.wasm
    build: node .weft-sdk/js/build.js in-typescript
    sources: [in-typescript, wit, package.json, package-lock.json]
routes:
  - { actor: api, path: / }
providers:
  key-value: { capability: key-value, backend: redb }

apiVersion: weft/v1
name: checkout
protectCallers: true
actors:
  front:
    component: build/front.wasm
    build: node .weft-sdk/js/build.js front
    sources: [front, wit, package.json, package-lock.json]
    links:
      app:checkout/orders: { actor: orders }
      app:checkout/shipping: { actor: shipping, timeout: 5s }
  orders:
    component: target/wasm32-wasip2/release/orders.wasm
    build: cargo build --release --target wasm32-wasip2 --target-dir target --manifest-path orders/Cargo.toml
    sources: [orders, wit, Cargo.toml, Cargo.lock]
    config: { payments: "http://127.0.0.1:9797" }
    secrets: { payment-key: secret:payment-key }
    links:
      weft:sql: { provider: db }
      wasi:http/outgoing-handler: { allow: ["http://127.0.0.1:9797"] }
      app:checkout/settlements: { actor: orders, queue: db }
  shipping:
    component: build/shipping.wasm
    build: python3 .weft-sdk/python/build.py shipping
    sources: [shipping, wit]
providers:
  db: { capability: sql, backend: sqlite, migrations: migrations }
routes:
  - { actor: front, path: / }
  - { actor: orders, path: /orders }

apiVersion: weft/v1
name: payments
protectCallers: true
actors:
  charges:
    component: target/wasm32-wasip2/release/charges.wasm
    build: cargo build --release --target wasm32-wasip2 --target-dir target
    sources: [src, wit, Cargo.toml]
    allowFrom: [booking]

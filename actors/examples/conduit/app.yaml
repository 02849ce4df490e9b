apiVersion: weft/v1
name: conduit
protectCallers: true
description: The RealWorld blogging platform, with live comments.
actors:
  api:
    component: build/api.wasm
    build: node .weft-sdk/js/build.js api
    sources: [api, db, wit, package.json, package-lock.json]
    links:
      app:actors/mailer: { actor: mailer, queue: db }
      weft:sql: { provider: db }
      wasi:keyvalue: { provider: keys }
      wasi:blobstore: { provider: avatars }
      wasmcloud:messaging: { provider: events }
    config: { welcome-delay-seconds: 60 }
  mailer:
    component: build/mailer.wasm
    build: node .weft-sdk/js/build.js mailer
    sources: [mailer, wit, package.json, package-lock.json]
    config: { site: "http://127.0.0.1:8080" }
providers:
  db: { capability: sql, backend: sqlite, migrations: migrations/sqlite }
  keys: { capability: key-value, backend: redb }
  avatars: { capability: blob-store, backend: fs }
  events: { capability: messaging, backend: lattice }
routes:
  - { path: /, files: web, fallback: index.html }
  # Other RealWorld front ends may use the API, which takes no cookies.
  - { path: /api, actor: api, compress: true, cors: &anyone { origins: ["*"] } }
  # These requests hash passwords or send mail.
  - { path: /api/users, actor: api, cors: *anyone, rateLimit: { requests: 120, per: 1m, by: address } }
  - { path: "/api/articles/:slug/live", actor: api, cors: *anyone, push: true }

apiVersion: weft/v1
name: "booking"
protectCallers: true
actors:
  api:
    component: build/api.wasm
    build: node .weft-sdk/js/build.js api
    sources: [api, lib, wit, package.json, package-lock.json]
routes:
  - { actor: api, path: / }

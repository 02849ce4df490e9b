# The habits of existing services. A test copies this folder, adds the stores that the warnings about limiters show, and runs check.mjs.
apiVersion: weft/v1
name: habits
actors:
  node:
    component: build/node.wasm
    build: node .weft-sdk/js/build.js node --main server.cjs
    links:
      wasi:keyvalue: { provider: keys }
      weft:sql: { provider: postgres }
  asgi:
    component: build/asgi.wasm
    build: python3 .weft-sdk/python/build.py asgi
    links:
      wasi:keyvalue: { provider: keys }
      weft:sql: { provider: postgres }
  plain:
    component: build/plain.wasm
    build: python3 .weft-sdk/python/build.py plain
    links:
      wasi:http/outgoing-handler: { allow: ["http://127.0.0.1:*"] }
      wasi:keyvalue: { provider: keys }
providers:
  keys: { backend: redb }
  postgres: { backend: postgres, config: { url: "${secret:postgres}", isolation: read-committed } }
routes:
  - { actor: node, path: /node, stripPrefix: true }
  - { actor: asgi, path: /asgi, stripPrefix: true }
  - { actor: plain, path: /plain, stripPrefix: true }

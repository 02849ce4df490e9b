# Guests that fail or attack, with limits that leave other actors some time on two processors.
apiVersion: weft/v1
name: attackers
reserve: 0
description: revision REVISION

actors:
  fault:
    component: GUESTS/fault.wasm
    limits: { concurrency: 4, queue: 4, cpuTime: 100ms, timeout: 2s, streamTimeout: 2s, memory: 64MiB, log: 16KiB }
  hostile:
    component: GUESTS/hostile.wasm
    limits: { concurrency: 4, queue: 4, cpuTime: 100ms, timeout: 2s, streamTimeout: 2s, memory: 64MiB, log: 16KiB }
    links:
      test:hostile: { actor: accomplice }
      wasi:keyvalue: { provider: values }
      weft:sql: { provider: database }
      wasi:http/outgoing-handler: { allow: ["http://127.0.0.1:9"] }
  accomplice:
    component: GUESTS/hostile.wasm
    limits: { concurrency: 4, queue: 4, cpuTime: 100ms, timeout: 2s, streamTimeout: 2s, memory: 64MiB, log: 16KiB }
    links:
      test:hostile: { actor: hostile }
      wasi:keyvalue: { provider: values }
      weft:sql: { provider: database }

providers:
  values: { capability: key-value, backend: memory }
  database: { capability: sql, backend: sqlite }

routes:
  - { actor: hostile, path: /hostile, stripPrefix: true }
  - { actor: fault, path: /fault, stripPrefix: true }

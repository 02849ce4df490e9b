apiVersion: weft/v1
name: post
actors:
  sender:
    component: messenger.wasm
    links:
      wasmcloud:messaging: { provider: events }
      wasi:keyvalue: { provider: counts }
  reader:
    component: messenger.wasm
    placement: { hostLabels: { role: reader } }
    links:
      wasmcloud:messaging: { provider: events }
      wasi:keyvalue: { provider: counts }
providers:
  events: { capability: messaging, backend: jetstream, config: { subjects: steps, maxAgeHours: 87600 } }
  counts: { capability: key-value, backend: redb, host: ordered }
routes:
  - { actor: sender }
subscriptions:
  - { provider: events, subject: steps, actor: reader, ordered: true }

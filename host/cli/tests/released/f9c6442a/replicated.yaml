apiVersion: weft/v1
name: replicated
actors:
  values:
    component: kv.wasm
    links:
      wasi:keyvalue: { provider: values }
  objects:
    component: blob.wasm
    links:
      wasi:blobstore: { provider: objects }
providers:
  values: { capability: key-value, backend: nats }
  objects: { capability: blob-store, backend: nats }
routes:
  - { actor: values, path: /values, stripPrefix: true }
  - { actor: objects, path: /objects, stripPrefix: true }

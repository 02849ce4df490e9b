# HTTP and Redis, with string targets and target_config.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: kv-redis
  annotations:
    version: v1.2.0
spec:
  components:
    - name: pantry
      type: component
      properties:
        image: file://./kv.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasi
            package: keyvalue
            interfaces: [store, atomics, batch]
            target: shelf
            target_config:
              - name: shelf-server
                properties:
                  url: redis://127.0.0.1:6379
    - name: shelf
      type: capability
      properties:
        image: registry.example/wasmcloud/keyvalue-redis:0.29.1
    - name: door
      type: capability
      properties:
        image: registry.example/wasmcloud/http-server:0.27.0
      traits:
        - type: link
          properties:
            namespace: wasi
            package: http
            interfaces: [incoming-handler]
            target: pantry
            source_config:
              - name: listen
                properties:
                  address: 127.0.0.1:8107

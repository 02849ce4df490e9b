# Before 1.0: actor, linkdef with values, and contracts.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: linkdef
  annotations:
    version: v0.3.0
    experimental: true
spec:
  components:
    - name: pantry
      type: actor
      properties:
        image: file://./kv.wasm
      traits:
        - type: spreadscaler
          properties:
            replicas: 2
        - type: linkdef
          properties:
            target: door
            values:
              ADDRESS: 127.0.0.1:8118
        - type: linkdef
          properties:
            target: shelf
            values:
              URL: redis://127.0.0.1:6379
    - name: door
      type: capability
      properties:
        image: registry.example/wasmcloud/httpserver:0.19.1
        contract: wasmcloud:httpserver
        link_name: default
    - name: shelf
      type: capability
      properties:
        image: registry.example/wasmcloud/kvredis:0.22.0
        contract: wasmcloud:keyvalue

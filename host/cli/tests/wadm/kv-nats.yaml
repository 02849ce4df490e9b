# HTTP and a NATS bucket; the provider comes first and has empty traits.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: kv-nats
  annotations:
    description: Keeps jars
spec:
  components:
    - name: shelf
      type: capability
      properties:
        image: registry.example/wasmcloud/keyvalue-nats:0.4.0
      traits: []
    - name: pantry
      type: component
      properties:
        image: file://./kv.wasm
        id: pantry
      traits:
        - type: spreadscaler
          properties:
            instances: 100
        - type: link
          properties:
            namespace: wasi
            package: keyvalue
            interfaces: [store, atomics, batch]
            target:
              name: shelf
              config:
                - name: jars-bucket
                  properties:
                    bucket: jars
                    enable_bucket_auto_create: 'true'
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
            target:
              name: pantry
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8108

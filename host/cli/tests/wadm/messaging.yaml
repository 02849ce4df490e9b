# NATS in both directions, a queue group and a bucket; no HTTP.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: messaging
  annotations:
    version: v1.2.0
spec:
  components:
    - name: clerk
      type: component
      properties:
        image: file://./messenger.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasmcloud
            package: messaging
            interfaces: [consumer]
            target:
              name: post
        - type: link
          properties:
            namespace: wasi
            package: keyvalue
            interfaces: [store, atomics]
            target:
              name: shelf
              config:
                - name: counts-bucket
                  properties:
                    bucket: counts
                    enable_bucket_auto_create: 'true'
    - name: shelf
      type: capability
      properties:
        image: registry.example/wasmcloud/keyvalue-nats:0.4.0
    - name: post
      type: capability
      properties:
        image: registry.example/wasmcloud/messaging-nats:0.27.0
      traits:
        - type: link
          properties:
            namespace: wasmcloud
            package: messaging
            interfaces: [handler]
            target:
              name: clerk
            source:
              config:
                - name: inbox
                  properties:
                    subscriptions: parcels.*|clerks,notices.>
                    cluster_uris: nats://127.0.0.1:4222

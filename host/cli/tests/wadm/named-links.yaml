# A default and a named link of one interface, and a custom provider.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: named-links
  annotations:
    version: v1.2.0
spec:
  components:
    - name: picker
      type: component
      properties:
        image: file://./chooser.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 30
        - type: link
          properties:
            namespace: wasi
            package: keyvalue
            interfaces: [store, atomics, batch]
            target:
              name: shelf
              config:
                - name: chosen-bucket
                  properties:
                    bucket: chosen
                    enable_bucket_auto_create: 'true'
        - type: link
          properties:
            name: quick
            namespace: wasi
            package: keyvalue
            interfaces: [store, atomics, batch]
            target:
              name: cache
              config:
                - name: cache-server
                  properties:
                    url: redis://127.0.0.1:6379
        - type: link
          properties:
            namespace: wasi
            package: blobstore
            interfaces: [blobstore]
            target:
              name: disk
              config:
                - name: place
                  properties:
                    root: /tmp/picker
        - type: link
          properties:
            namespace: wasmcloud
            package: messaging
            interfaces: [consumer]
            target:
              name: post
        - type: link
          properties:
            namespace: weft
            package: sql
            interfaces: [database]
            target:
              name: office
        - type: link
          properties:
            namespace: shop
            package: api
            interfaces: [pricing]
            target:
              name: office
    - name: shelf
      type: capability
      properties:
        image: registry.example/wasmcloud/keyvalue-nats:0.4.0
    - name: cache
      type: capability
      properties:
        image: registry.example/wasmcloud/keyvalue-redis:0.29.1
    - name: disk
      type: capability
      properties:
        image: registry.example/wasmcloud/blobstore-fs:0.11.0
    - name: post
      type: capability
      properties:
        image: registry.example/wasmcloud/messaging-nats:0.27.0
    - name: office
      type: capability
      properties:
        image: registry.example/wasmcloud/back-office:0.1.0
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
              name: picker
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8116

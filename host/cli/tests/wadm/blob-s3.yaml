# HTTP and S3, configured by config_b64, with a bucket alias.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: blob-s3
  annotations:
    version: v1.2.0
spec:
  components:
    - name: album
      type: component
      properties:
        image: file://./blob.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasi
            package: blobstore
            interfaces: [blobstore]
            target:
              name: objects
              config:
                - name: account
                  properties:
                    config_b64: eyJlbmRwb2ludCI6Imh0dHA6Ly8xMjcuMC4wLjE6OTAwMCIsInJlZ2lvbiI6ImV1LW5vcnRoLTEiLCJhY2Nlc3Nfa2V5X2lkIjoiYWxidW0iLCJzZWNyZXRfYWNjZXNzX2tleSI6Im1hZGUtdXAifQ==
                    alias_photos: album-photos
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
              name: album
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8111
    - name: objects
      type: capability
      properties:
        image: registry.example/wasmcloud/blobstore-s3:0.12.1

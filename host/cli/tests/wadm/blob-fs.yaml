# HTTP and blobs in a directory.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: blob-fs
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
              name: disk
              config:
                - name: place
                  properties:
                    root: /tmp/album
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
                    address: 127.0.0.1:8109
    - name: disk
      type: capability
      properties:
        image: registry.example/wasmcloud/blobstore-fs:0.11.0

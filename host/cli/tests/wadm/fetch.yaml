# Incoming and outgoing HTTP.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: fetch
  annotations:
    version: v1.2.0
spec:
  components:
    - name: relay
      type: component
      properties:
        image: file://./fetch.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasi
            package: http
            interfaces: [outgoing-handler]
            target:
              name: outside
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
              name: relay
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8106
    - name: outside
      type: capability
      properties:
        image: registry.example/wasmcloud/http-client:0.13.1

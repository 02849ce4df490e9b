# One component behind an HTTP server.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: hello
  annotations:
    version: v1.2.0
spec:
  components:
    - name: greeter
      type: component
      properties:
        image: file://./hello.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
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
              name: greeter
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8101

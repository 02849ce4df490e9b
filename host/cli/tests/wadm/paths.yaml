# One listener that routes by path, over named links.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: paths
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
    - name: settings
      type: component
      properties:
        image: file://./config.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
    - name: door
      type: capability
      properties:
        image: registry.example/wasmcloud/http-server:0.27.0
        config:
          - name: routing
            properties:
              routing_mode: path
              default_address: 127.0.0.1:8105
      traits:
        - type: link
          properties:
            name: greet
            namespace: wasi
            package: http
            interfaces: [incoming-handler]
            target:
              name: greeter
            source:
              config:
                - name: greet-path
                  properties:
                    path: /greet
        - type: link
          properties:
            name: colour
            namespace: wasi
            package: http
            interfaces: [incoming-handler]
            target:
              name: settings
            source:
              config:
                - name: colour-path
                  properties:
                    path: /colour

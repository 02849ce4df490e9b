# A string target, source_config and replicas.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: string-target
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
            replicas: 4
    - name: door
      type: capability
      properties:
        image: registry.example/wasmcloud/http-server:0.22.0
      traits:
        - type: link
          properties:
            namespace: wasi
            package: http
            interfaces: [incoming-handler]
            target: greeter
            source_config:
              - name: listen
                properties:
                  address: 127.0.0.1:8102

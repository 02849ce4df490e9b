# Components linked by an interface of their own.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: call
  annotations:
    version: v1.2.0
spec:
  components:
    - name: asker
      type: component
      properties:
        image: file://./caller.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: test
            package: call
            interfaces: [echo]
            target:
              name: answerer
    - name: answerer
      type: component
      properties:
        image: file://./callee.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 10
        - type: link
          properties:
            namespace: test
            package: call
            interfaces: [echo]
            target:
              name: answerer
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
              name: asker
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8115

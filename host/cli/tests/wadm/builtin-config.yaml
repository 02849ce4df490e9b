# A built-in HTTP server on every host, and two layers of component config.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: builtin-config
  annotations:
    version: v1.2.0
spec:
  components:
    - name: settings
      type: component
      properties:
        image: file://./config.wasm
        config:
          - name: base
            properties:
              colour: green
              retries: '3'
          - name: site
            properties:
              colour: amber
      traits:
        - type: daemonscaler
          properties:
            instances: 8
    - name: door
      type: capability
      properties:
        image: wasmcloud+builtin://http-server
      traits:
        - type: daemonscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasi
            package: http
            interfaces: [incoming-handler]
            target:
              name: settings
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8104

# Providers without images, borrowed from a shared application.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: shared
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
            instances: 6
        - type: link
          properties:
            namespace: wasi
            package: http
            interfaces: [outgoing-handler]
            target:
              name: outside
    - name: outside
      type: capability
      properties:
        application:
          name: commons
          component: way-out
    - name: door
      type: capability
      properties:
        application:
          name: commons
          component: way-in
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
                    address: 127.0.0.1:8117

# An image from a registry, catalogue annotations and no version.
---
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: registry
  annotations:
    description: |
      Greets whoever knocks.
    wasmcloud.dev/authors: Porch crew
    wasmcloud.dev/homepage:
    wasmcloud.dev/categories: |
      greeting,small
spec:
  components:
    - name: greeter
      type: component
      properties:
        image: registry.example/demo/hello:1.0.0
        id: porch_greeter
      traits:
        - type: spreadscaler
          properties:
            instances: 50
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
                    address: 127.0.0.1:8103

# Weighted spreads of a component and a provider, and a policy of a foreign type.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: spread
  annotations:
    version: v1.2.0
spec:
  policies:
    - name: billing
      type: cost-centre
      properties:
        team: porch
  components:
    - name: greeter
      type: component
      properties:
        image: file://./hello.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 10
            spread:
              - name: hill
                weight: 70
                requirements:
                  zone: hill
              - name: coast
                weight: 30
                requirements:
                  zone: coast
    - name: door
      type: capability
      properties:
        image: registry.example/wasmcloud/http-server:0.27.0
      traits:
        - type: spreadscaler
          properties:
            instances: 2
            spread:
              - name: hill
                weight: 50
                requirements:
                  zone: hill
              - name: coast
                weight: 50
                requirements:
                  zone: coast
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
                    address: 127.0.0.1:8110

# A secrets policy and a secret of a component.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: secrets
  annotations:
    version: v1.2.0
spec:
  policies:
    - name: safe
      type: policy.secret.wasmcloud.dev/v1alpha1
      properties:
        backend: nats-kv
  components:
    - name: keeper
      type: component
      properties:
        image: file://./secret.wasm
        secrets:
          - name: gate_code
            properties:
              policy: safe
              key: north_gate
      traits:
        - type: spreadscaler
          properties:
            instances: 20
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
              name: keeper
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8114

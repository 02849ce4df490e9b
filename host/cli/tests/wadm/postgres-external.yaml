# Postgres by a named config without properties, which is kept elsewhere.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: postgres-external
  annotations:
    version: v1.2.0
spec:
  components:
    - name: ledger
      type: component
      properties:
        image: file://./postgres.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasmcloud
            package: postgres
            interfaces: [query, prepared]
            target:
              name: books
              config:
                - name: books-login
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
              name: ledger
            source:
              config:
                - name: listen
                  properties:
                    address: 127.0.0.1:8112
    - name: books
      type: capability
      properties:
        image: registry.example/wasmcloud/sqldb-postgres:0.10.0
        config:
          - name: books-login

# Postgres with inline config and a secret on the link.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: postgres
  annotations:
    version: v1.2.0
spec:
  policies:
    - name: safe
      type: policy.secret.wasmcloud.dev/v1alpha1
      properties:
        backend: nats-kv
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
                - name: books-server
                  properties:
                    POSTGRES_HOST: 127.0.0.1
                    POSTGRES_PORT: '5432'
                    POSTGRES_USERNAME: clerk
                    POSTGRES_DATABASE: books
                    POSTGRES_TLS_REQUIRED: 'false'
              secrets:
                - name: POSTGRES_PASSWORD
                  properties:
                    policy: safe
                    key: books_password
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
                    address: 127.0.0.1:8113
    - name: books
      type: capability
      properties:
        image: registry.example/wasmcloud/sqldb-postgres:0.10.0

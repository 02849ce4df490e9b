# Redis calls a component when keys change.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: watcher
  annotations:
    version: v1.2.0
spec:
  components:
    - name: lookout
      type: component
      properties:
        image: file://./watcher.wasm
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasi
            package: keyvalue
            interfaces: [store, atomics, batch]
            target:
              name: shelf
              config:
                - name: shelf-server
                  properties:
                    url: redis://127.0.0.1:6379
    - name: shelf
      type: capability
      properties:
        image: registry.example/wasmcloud/keyvalue-redis:0.29.1
      traits:
        - type: spreadscaler
          properties:
            instances: 1
        - type: link
          properties:
            namespace: wasi
            package: keyvalue
            interfaces: [watcher]
            target:
              name: lookout
            source:
              config:
                - name: watched
                  properties:
                    URL: redis://127.0.0.1:6379
                    watch: SET@tide,DEL@tide,SET@wind

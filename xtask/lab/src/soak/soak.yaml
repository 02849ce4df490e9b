# The soak's app beside the shop and the attackers: one actor for each kind of visit.
apiVersion: weft/v1
name: soak
# The attackers' app reserves nothing, so it can't use these slots.
reserve: 100

actors:
  hello: { component: GUESTS/hello.wasm }
  echo: { component: GUESTS/echo.wasm }
  kv:
    component: GUESTS/kv.wasm
    links:
      wasi:keyvalue: { provider: values }
  sql:
    component: GUESTS/sql.wasm
    links:
      weft:sql: { provider: tables }
  caller:
    component: GUESTS/caller.wasm
    links:
      test:call: { actor: callee }
  callee:
    component: GUESTS/callee.wasm
    links:
      test:call/echo: { actor: callee }

  # Invocations that compute for longer than a tick move to the threads for busy guests. The warm-up makes many of them at once.
  burner:
    component: GUESTS/fault.wasm
    limits: { concurrency: 400, queue: 800, cpuTime: 5ms, log: 1KiB }

providers:
  values: { capability: key-value, backend: redb }
  tables: { capability: sql, backend: sqlite }

routes:
  - { actor: hello, path: /hello, stripPrefix: true }
  - { actor: echo, path: /echo, stripPrefix: true }
  - { actor: kv, path: /kv, stripPrefix: true }
  - { actor: sql, path: /sql, stripPrefix: true }
  - { actor: caller, path: /calls, stripPrefix: true }
  - { actor: burner, path: /burn, stripPrefix: true }

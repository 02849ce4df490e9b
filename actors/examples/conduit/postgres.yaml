# The overlay for Postgres. The secret `database-url` contains the database's URL.
actors:
  api:
    component: build/api-postgres.wasm
    build: node .weft-sdk/js/build.js api --condition postgres
providers:
  db: { backend: postgres, config: { url: "${secret:database-url}", isolation: read-committed }, migrations: migrations/postgres }

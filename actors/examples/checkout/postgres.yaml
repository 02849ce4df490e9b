# The overlay for Postgres. The secret `database-url` contains the database's URL.
providers:
  db: { backend: postgres, config: { url: "${secret:database-url}", isolation: read-committed } }

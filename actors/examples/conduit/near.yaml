# The overlay for a database in the region `eu`. It follows postgres.yaml.
actors:
  api:
    placement: { near: db }
    env: { SIGNING_KEY: "${secret:signing-key}" }
providers:
  db: { region: eu }

# The overlay for a standby in the region `us`. It follows near.yaml.
providers:
  db: { standbys: { us: "${secret:standby-url}" } }

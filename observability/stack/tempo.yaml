server: { http_listen_port: 3200 }
usage_report: { reporting_enabled: false }
distributor:
  receivers:
    otlp:
      protocols:
        grpc: { endpoint: "0.0.0.0:4317" }
storage:
  trace: { backend: local, local: { path: /var/tempo/blocks }, wal: { path: /var/tempo/wal } }
compactor:
  compaction: { block_retention: 48h }
metrics_generator:
  storage:
    path: /var/tempo/generator
    remote_write: [{ url: "http://prometheus:9090/api/v1/write" }]
overrides:
  defaults:
    metrics_generator: { processors: [service-graphs] }

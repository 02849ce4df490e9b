# A lattice with all its monitoring, to try on one machine. All ports are bound to loopback, because only NATS and
# the console require a login. docs/operate/deployment.md lists the ports.
name: weft

x-weft: &weft
  image: weft
  pull_policy: never
  restart: unless-stopped
  working_dir: /etc/weft
  depends_on:
    nats: { condition: service_started }
    init: { condition: service_completed_successfully }

# Each service sees only its own folder of the lattice.
x-folder: &folder { type: volume, source: lattice, target: /etc/weft, read_only: true }

x-host: &host
  <<: *weft
  # Longer than --drain-timeout.
  stop_grace_period: 40s
  environment:
    OTEL_EXPORTER_OTLP_ENDPOINT: http://collector:4317
    # Prometheus scrapes the metrics instead.
    OTEL_METRICS_EXPORTER: none

services:
  # Creates the certificates and credentials, once. A root key from an earlier version of this stack is kept.
  init:
    image: weft
    pull_policy: never
    build: { context: ../.., dockerfile: host/packaging/Dockerfile }
    entrypoint:
      - sh
      - -c
      - >-
        test -e stack || weft lattice init stack --server nats --host eu-1,eu-2,us-1
        $$(test -e /etc/weft/root.key && echo --root-key /etc/weft/root.key)
    volumes: ["lattice:/var/lib/weft", "root-key:/etc/weft:ro"]
  eu-1:
    <<: *host
    command: host --config host.yaml --label region=eu --label zone=a
    ports: ["127.0.0.1:8080:8080"]
    volumes:
      - eu-1:/var/lib/weft
      - { <<: *folder, volume: { subpath: stack/hosts/eu-1 } }
  eu-2:
    <<: *host
    command: host --config host.yaml --label region=eu --label zone=b
    ports: ["127.0.0.1:8081:8080"]
    volumes:
      - eu-2:/var/lib/weft
      - { <<: *folder, volume: { subpath: stack/hosts/eu-2 } }
  us-1:
    <<: *host
    command: host --config host.yaml --label region=us --label zone=a
    ports: ["127.0.0.1:8082:8080"]
    volumes:
      - us-1:/var/lib/weft
      - { <<: *folder, volume: { subpath: stack/hosts/us-1 } }
  console:
    <<: *weft
    command: console --nats tls://nats:4222 --nats-ca ca.pem --nats-creds nats.creds --listen 0.0.0.0:8070
    ports: ["127.0.0.1:8070:8070"]
    volumes: [{ <<: *folder, volume: { subpath: stack/operators/admin } }]

  nats:
    image: nats:2.11-alpine
    restart: unless-stopped
    depends_on: { init: { condition: service_completed_successfully } }
    # JetStream writes into the working folder, and the lattice's folder is read-only.
    working_dir: /data
    command: [sh, -c, "ln -sf /etc/weft/* . && exec nats-server -c nats.conf"]
    ports: ["127.0.0.1:4222:4222"]
    volumes: [{ <<: *folder, volume: { subpath: stack/nats/nats } }, "stores:/data"]
  # A server for the `nats` providers with a `url`. It has no access to the lattice, and no published port.
  jetstream:
    image: nats:2.11-alpine
    restart: unless-stopped
    command: nats-server --jetstream --store_dir /data
    volumes: ["nats:/data"]
  collector:
    image: otel/opentelemetry-collector:0.135.0
    restart: unless-stopped
    volumes: ["./collector.yaml:/etc/otelcol/config.yaml:ro"]
  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yaml
      - --enable-feature=exemplar-storage
      # Alerts link to the runbooks in this folder.
      - --web.user-assets=/etc/alerts
      - --web.external-url=http://localhost:9090
      # For Tempo's service graph.
      - --web.enable-remote-write-receiver
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yaml:ro
      - ../alerts:/etc/alerts:ro
      - prometheus:/prometheus
  tempo:
    image: grafana/tempo:2.8.2
    restart: unless-stopped
    command: -config.file=/etc/tempo.yaml
    volumes: ["./tempo.yaml:/etc/tempo.yaml:ro", "tempo:/var/tempo"]
  loki:
    image: grafana/loki:3.5.5
    restart: unless-stopped
    command: -config.file=/etc/loki.yaml
    volumes: ["./loki.yaml:/etc/loki.yaml:ro", "loki:/loki"]
  grafana:
    image: grafana/grafana:13.2.3
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      # The Viewer role cannot follow links to traces.
      GF_AUTH_ANONYMOUS_ORG_ROLE: Editor
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/dashboards/lattice.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-datasources.yaml:/etc/grafana/provisioning/datasources/weft.yaml:ro
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/weft.yaml:ro
      - ../dashboards:/etc/dashboards:ro

volumes: { lattice: {}, root-key: {}, eu-1: {}, eu-2: {}, us-1: {}, nats: {}, stores: {}, prometheus: {}, tempo: {}, loki: {} }

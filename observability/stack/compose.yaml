# A lattice with all its monitoring, to try on one machine. All ports are bound to loopback, because only the console
# requires authentication. docs/deployment.md lists the ports.
name: weft

x-weft: &weft
  image: weft
  pull_policy: never
  restart: unless-stopped
  depends_on:
    nats: { condition: service_started }
    root-key: { condition: service_completed_successfully }

x-host: &host
  <<: *weft
  # Longer than --drain-timeout.
  stop_grace_period: 40s
  environment:
    WEFT_NATS: nats://nats:4222
    WEFT_CONTROLLER: "true"
    WEFT_BOOTSTRAP_EXPECT: "3"
    WEFT_ROOT_KEY_FILE: /etc/weft/root.key
    OTEL_EXPORTER_OTLP_ENDPOINT: http://collector:4317
    # Prometheus scrapes the metrics instead.
    OTEL_METRICS_EXPORTER: none

services:
  # Creates the key that all hosts share, once.
  root-key:
    image: weft
    pull_policy: never
    build: { context: ../.., dockerfile: host/packaging/Dockerfile }
    entrypoint: [sh, -c, "test -e /etc/weft/root.key || weft secret key new --root-key /etc/weft/root.key"]
    volumes: ["root-key:/etc/weft"]
  eu-1:
    <<: *host
    command: host --name eu-1 --label region=eu --label zone=a
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["eu-1:/var/lib/weft", "root-key:/etc/weft:ro"]
  eu-2:
    <<: *host
    command: host --name eu-2 --label region=eu --label zone=b
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["eu-2:/var/lib/weft", "root-key:/etc/weft:ro"]
  us-1:
    <<: *host
    command: host --name us-1 --label region=us --label zone=a
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["us-1:/var/lib/weft", "root-key:/etc/weft:ro"]
  console:
    <<: *weft
    command: console --nats nats://nats:4222 --listen 0.0.0.0:8070
    ports: ["127.0.0.1:8070:8070"]

  nats:
    image: nats:2.11
    restart: unless-stopped
    command: --jetstream --store_dir /data
    ports: ["127.0.0.1:4222:4222"]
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
    image: grafana/grafana:12.2.0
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

volumes: { root-key: {}, eu-1: {}, eu-2: {}, us-1: {}, nats: {}, prometheus: {}, tempo: {}, loki: {} }

global: { scrape_interval: 15s, evaluation_interval: 15s }
rule_files: [../alerts/rules.yaml]
scrape_configs:
  # Dashboards and alerts treat each job as one lattice.
  - job_name: weft
    static_configs:
      - targets: ["eu-1:9464", "eu-2:9464", "us-1:9464"]
    relabel_configs:
      - { source_labels: [__address__], regex: "(.*):.*", target_label: instance }

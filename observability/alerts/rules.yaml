# Alerts for Prometheus. Each lattice is one `job`. `promtool test rules tests.yaml` tests them.
groups:
  - name: weft
    rules:
      - alert: WeftNoLeader
        expr: count by (job) (weft_lattice_connected) unless on (job) weft_controller_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The controllers have no leader, so deploys and other changes are blocked."
          runbook: docs/operations.md#weftnoleader
      - alert: WeftQuorumAtRisk
        expr: min by (job) (weft_controller_failure_tolerance and weft_controller_voters > 1) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "If one more controller fails, deploys and other changes will be blocked."
          runbook: docs/operations.md#weftquorumatrisk
      - alert: WeftLeaderChangesOften
        expr: max by (job) (weft_controller_term) - min_over_time(max by (job) (weft_controller_term)[15m:30s]) >= 4
        labels: { severity: warning }
        annotations:
          summary: "The controllers had 4 or more elections in 15 minutes."
          runbook: docs/operations.md#weftleaderchangesoften
      - alert: WeftSyncSlow
        expr: histogram_quantile(0.99, rate(weft_controller_sync_duration_seconds_bucket[10m])) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Syncs of the control store on {{ $labels.instance }} take over 0.5 s."
          runbook: docs/operations.md#weftsyncslow
      - alert: WeftStoreFull
        expr: max by (job, weft_provider) (weft_provider_usage_bytes / weft_provider_limit_bytes) >= 0.95
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.weft_provider }} is 95 % full."
          runbook: docs/operations.md#weftstorefull
      - alert: WeftStoreFillsUp
        expr: |
          min by (job, weft_provider) (
            predict_linear(weft_provider_limit_bytes[1h], 4 * 3600) - predict_linear(weft_provider_usage_bytes[1h], 4 * 3600)
          ) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The store of {{ $labels.weft_provider }} will be full within 4 hours."
          runbook: docs/operations.md#weftstorefillsup
      - alert: WeftDiskLow
        expr: weft_disk_available_bytes / weft_disk_size_bytes < 0.15
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Less than 15 % of the disk of {{ $labels.instance }} is available."
          runbook: docs/operations.md#weftdisklow
      - alert: WeftBackupFailing
        expr: max by (job, weft_subject) (weft_condition_active{weft_kind="backup"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The scheduled backup of {{ $labels.weft_subject }} is failing or overdue."
          runbook: docs/operations.md#weftbackupfailing
      - alert: WeftBuildsMixed
        expr: max by (job) (weft_lattice_builds) > 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Hosts have run different builds for 30 minutes."
          runbook: docs/operations.md#weftbuildsmixed
      - alert: WeftActorFailing
        expr: |
          (sum by (job, weft_actor) (increase(weft_invocation_count_total{weft_outcome!~"ok|cancelled"}[10m])) >= 20)
          / sum by (job, weft_actor) (increase(weft_invocation_count_total[10m])) > 0.05
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the invocations of {{ $labels.weft_actor }} failed."
          runbook: docs/operations.md#weftactorfailing
      - alert: WeftRouteFailing
        expr: |
          (sum by (job, weft_actor) (increase(weft_http_route_duration_seconds_count{weft_outcome="failed"}[10m])) >= 20)
          / sum by (job, weft_actor) (increase(weft_http_route_duration_seconds_count[10m])) > 0.05
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the requests to {{ $labels.weft_actor }} got a 5xx response."
          runbook: docs/operations.md#weftroutefailing
      - alert: WeftAppBelowMinimum
        expr: min by (job, weft_app) (weft_app_below_minimum) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.weft_app }} has actors on fewer hosts than their placement requests."
          runbook: docs/operations.md#weftappbelowminimum
      - alert: WeftCertificateEnds
        expr: min by (job, weft_tls_server_name) (weft_tls_certificate_expiry_seconds) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.weft_tls_server_name }} expires within 14 days."
          runbook: docs/operations.md#weftcertificateends
      - alert: WeftHostIdle
        expr: |
          count by (job, instance) (
            weft_build_info
            and on (job, instance) weft_host_state{weft_state="ready"} == 1
            unless on (job, instance) rate(weft_invocation_count_total[10m]) > 0
            unless on (job, instance) rate(weft_http_route_duration_seconds_count[10m]) > 0
            and on (job, weft_region) sum by (job, weft_region) (
              rate(weft_invocation_count_total[10m])
              * on (job, instance) group_left (weft_region) topk by (job, instance) (1, weft_build_info)
            ) > 1
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives no calls, although other hosts in its region do."
          runbook: docs/operations.md#wefthostidle

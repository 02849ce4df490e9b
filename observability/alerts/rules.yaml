# Alerts for Prometheus. Each lattice is one `job`. `promtool test rules tests.yaml` tests them.
# The links to the runbooks require that Prometheus serves this folder: start it with --web.user-assets=FOLDER.
# A store keeps the last pushed values of a dead host for 5 minutes, so the rules require a sample of the last 3 minutes.
# A rule about a release finds the time of the deploy with a subquery, and compares the present with the minutes before it.
groups:
  - name: weft
    rules:
      - alert: WeftAllHostsGone
        expr: |
          count by (job) (present_over_time(weft_build_info[7d]))
          unless on (job) present_over_time(weft_build_info[3m])
        labels: { severity: critical }
        annotations:
          summary: "No host of {{ $labels.job }} has reported metrics for 3 minutes."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftallhostsgone"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftallhostsgone"
      - alert: WeftHostDown
        expr: |
          count by (job, instance) (present_over_time(weft_build_info[1h]) unless on (job, weft_host) weft_host_stopped)
          unless on (job, instance) present_over_time(weft_build_info[3m])
          unless on (job, instance) last_over_time(weft_host_state{weft_state="draining"}[1h]) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not reported metrics for 3 minutes."
          runbook: "{{ $externalURL }}/user/runbooks.html#wefthostdown"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#wefthostdown"
      - alert: WeftHostCrashing
        expr: max by (job, instance) (max_over_time(weft_host_crashes[3m])) >= 3
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has crashed 3 or more times in 15 minutes."
          runbook: "{{ $externalURL }}/user/runbooks.html#wefthostcrashing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#wefthostcrashing"
      - alert: WeftMemberFault
        expr: max by (job, weft_subject) (weft_condition_active{weft_kind="member"} and present_over_time(weft_condition_active{weft_kind="member"}[3m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A member of the lattice has a fault: {{ $labels.weft_subject }}."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftmemberfault"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftmemberfault"
      - alert: WeftNatsLost
        expr: min by (job, instance) (weft_lattice_connected and present_over_time(weft_lattice_connected[3m])) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has lost its connection to NATS."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftnatslost"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftnatslost"
      - alert: WeftProviderDown
        expr: min by (job, weft_provider) (weft_provider_up and present_over_time(weft_provider_up[3m])) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The provider {{ $labels.weft_provider }} is unavailable."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftproviderdown"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftproviderdown"
      - alert: WeftProviderFailing
        expr: |
          (sum by (job, weft_provider) (increase(weft_provider_duration_seconds_count{weft_outcome="failed"}[10m])) >= 20)
          / sum by (job, weft_provider) (increase(weft_provider_duration_seconds_count[10m])) > 0.05
        labels: { severity: warning }
        annotations:
          summary: "Over 5 % of the operations of {{ $labels.weft_provider }} failed."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftproviderfailing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftproviderfailing"
      - alert: WeftProviderSlow
        expr: |
          histogram_quantile(0.95, sum by (job, weft_provider, le) (rate(weft_provider_duration_seconds_bucket[5m]))) >= 0.25
          and sum by (job, weft_provider) (increase(weft_provider_duration_seconds_bucket{le="+Inf"}[5m]))
            - sum by (job, weft_provider) (increase(weft_provider_duration_seconds_bucket{le="0.25"}[5m])) >= 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Over 5 % of the operations of {{ $labels.weft_provider }} take 250 ms or more."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftproviderslow"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftproviderslow"
      - alert: WeftActorSaturated
        expr: sum by (job, weft_actor) (increase(weft_actor_results_total{weft_outcome="shed"}[10m])) >= 20
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.weft_actor }} rejects calls because it is overloaded."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftactorsaturated"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftactorsaturated"
      - alert: WeftNoLeader
        expr: |
          count by (job) (weft_lattice_connected)
          unless on (job) (weft_controller_leader == 1 and present_over_time(weft_controller_leader[3m]))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The controllers have no leader, so deploys and other changes are blocked."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftnoleader"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftnoleader"
      - alert: WeftQuorumAtRisk
        expr: min by (job) (weft_controller_failure_tolerance and weft_controller_voters > 1 and present_over_time(weft_controller_voters[3m])) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "If one more controller fails, deploys and other changes will be blocked."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftquorumatrisk"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftquorumatrisk"
      - alert: WeftLeaderChangesOften
        expr: max by (job) (weft_controller_term) - min_over_time(max by (job) (weft_controller_term)[15m:30s]) >= 4
        labels: { severity: warning }
        annotations:
          summary: "The controllers had 4 or more elections in 15 minutes."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftleaderchangesoften"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftleaderchangesoften"
      - alert: WeftSyncSlow
        expr: histogram_quantile(0.99, rate(weft_controller_sync_duration_seconds_bucket[10m])) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Syncs of the control store on {{ $labels.instance }} take over 0.5 s."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftsyncslow"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftsyncslow"
      - alert: WeftStoreFull
        expr: max by (job, weft_provider) (weft_provider_usage_bytes / weft_provider_limit_bytes and present_over_time(weft_provider_usage_bytes[3m])) >= 0.95
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.weft_provider }} is 95 % full."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftstorefull"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftstorefull"
      - alert: WeftStoreFillsUp
        expr: |
          min by (job, weft_provider) (
            predict_linear(weft_provider_limit_bytes[1h], 4 * 3600) - predict_linear(weft_provider_usage_bytes[1h], 4 * 3600)
            and present_over_time(weft_provider_usage_bytes[3m])
          ) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The store of {{ $labels.weft_provider }} will be full within 4 hours."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftstorefillsup"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftstorefillsup"
      - alert: WeftDiskLow
        expr: weft_disk_available_bytes / weft_disk_size_bytes < 0.15 and present_over_time(weft_disk_size_bytes[3m])
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Less than 15 % of the disk of {{ $labels.instance }} is available."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftdisklow"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftdisklow"
      - alert: WeftBackupFailing
        expr: max by (job, weft_subject) (weft_condition_active{weft_kind="backup"} and present_over_time(weft_condition_active{weft_kind="backup"}[3m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The scheduled backup of {{ $labels.weft_subject }} is failing or overdue."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftbackupfailing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftbackupfailing"
      - alert: WeftReplicationFault
        expr: max by (job, weft_subject) (weft_condition_active{weft_kind="replication"} and present_over_time(weft_condition_active{weft_kind="replication"}[3m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A replica or a standby has a fault: {{ $labels.weft_subject }}."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftreplicationfault"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftreplicationfault"
      - alert: WeftBuildsMixed
        expr: max by (job) (weft_lattice_builds and present_over_time(weft_lattice_builds[3m])) > 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Hosts have run different builds for 30 minutes."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftbuildsmixed"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftbuildsmixed"
      - alert: WeftActorFailing
        expr: |
          (sum by (job, weft_actor) (increase(weft_actor_results_total{weft_outcome!="ok"}[10m])) >= 20)
          / sum by (job, weft_actor) (increase(weft_actor_results_total[10m])) > 0.05
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the calls to {{ $labels.weft_actor }} failed."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftactorfailing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftactorfailing"
      - alert: WeftReleaseFailing
        expr: |
          label_replace(
            (sum by (job, weft_actor) (increase(weft_actor_results_total{weft_outcome="failed"}[10m])) >= 10)
            / sum by (job, weft_actor) (increase(weft_actor_results_total[10m])) > 0.01,
            "weft_app", "$1", "weft_actor", "(.*)/.*"
          )
          and on (job, weft_app) changes(weft_app_revision[30m]) > 0
          and on (job, weft_actor) sum by (job, weft_actor) (increase(weft_actor_results_total{weft_outcome="failed"}[10m]))
            > sum by (job, weft_actor) (increase(weft_actor_results_total[10m])) / 200
            + sqrt(sum by (job, weft_actor) (increase(weft_actor_results_total[10m])) / 8)
          unless on (job, weft_actor) sum by (job, weft_actor) (increase(weft_actor_results_total{weft_outcome="failed"}[10m]))
            / sum by (job, weft_actor) (increase(weft_actor_results_total[10m]))
            <= on (job, weft_actor) 2 * last_over_time((
              label_replace(
                sum by (job, weft_actor) (increase(weft_actor_results_total{weft_outcome="failed"}[5m] offset 1m))
                / sum by (job, weft_actor) (increase(weft_actor_results_total[5m] offset 1m)),
                "weft_app", "$1", "weft_actor", "(.*)/.*"
              )
              and on (job, weft_app) weft_app_revision != weft_app_revision offset 1m
            )[30m:15s])
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of the calls to {{ $labels.weft_actor }} failed within 30 minutes of a deploy."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftreleasefailing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftreleasefailing"
      - alert: WeftReleaseRejecting
        expr: |
          (
            (max_over_time((
              label_replace(sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count{http_response_status_code=~"[123].."}[2m])), "weft_app", "$1", "weft_actor", "(.*)/.*")
              and on (job, weft_app) changes(weft_app_revision[2m]) > 0
            )[30m:15s]) >= 20)
            >= on (job, weft_actor, http_route) group_left 200 * sum by (job, weft_actor, http_route) (irate(http_server_request_duration_seconds_count{http_response_status_code=~"[123].."}[3m]))
            and on (job, weft_actor, http_route) (
              sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count{http_response_status_code=~"4.."}[5m])) >= 20
              and on (job, weft_actor) (
                sum by (job, weft_actor) (increase(weft_http_client_errors_total[5m])) >= 20
                and sum by (job, weft_actor) (irate(weft_http_client_errors_total[3m])) > on (job, weft_actor) 2 * min_over_time((
                  label_replace(sum by (job, weft_actor) (rate(weft_http_client_errors_total[2m])), "weft_app", "$1", "weft_actor", "(.*)/.*")
                  and on (job, weft_app) changes(weft_app_revision[2m]) > 0
                )[30m:15s])
              )
              or sum by (job, weft_actor, http_route) (irate(http_server_request_duration_seconds_count{http_response_status_code=~"[123].."}[3m])) == 0
              and on (job) sum by (job) (increase(weft_http_requests_rejected_total{weft_reason="no-route"}[5m])) >= 20
              unless on (job) sum by (job) (increase(weft_http_requests_rejected_total{weft_reason="no-route"}[5m]))
                <= 2 * sum by (job) (increase(weft_http_requests_rejected_total{weft_reason="no-route"}[5m] offset 30m))
            )
          )
          or on (job, weft_actor) (
            (max_over_time((
              label_replace(
                sum by (job, weft_actor, http_request_method, http_route) (increase(weft_http_endpoint_duration_seconds_count{weft_outcome="ok"}[2m]))
                - sum by (job, weft_actor, http_request_method, http_route) (increase(weft_http_endpoint_client_errors_total[2m])),
                "weft_app", "$1", "weft_actor", "(.*)/.*"
              )
              and on (job, weft_app) changes(weft_app_revision[2m]) > 0
            )[30m:15s]) >= 20)
            >= on (job, weft_actor, http_request_method, http_route) group_left 1200 * (
              sum by (job, weft_actor, http_request_method, http_route) (irate(weft_http_endpoint_duration_seconds_count{weft_outcome="ok"}[3m]))
              - sum by (job, weft_actor, http_request_method, http_route) (irate(weft_http_endpoint_client_errors_total[3m]))
            )
            and on (job, weft_actor) (
              sum by (job, weft_actor) (increase(weft_http_client_errors_total[5m])) >= 20
              and sum by (job, weft_actor) (irate(weft_http_client_errors_total[3m])) > on (job, weft_actor) 2 * min_over_time((
                label_replace(sum by (job, weft_actor) (rate(weft_http_client_errors_total[2m])), "weft_app", "$1", "weft_actor", "(.*)/.*")
                and on (job, weft_app) changes(weft_app_revision[2m]) > 0
              )[30m:15s])
            )
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Since a deploy, {{ $labels.weft_actor }} rejects the requests to {{ $labels.http_route }} that it used to serve."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftreleaserejecting"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftreleaserejecting"
      - alert: WeftReleaseSlow
        expr: |
          label_replace(
            histogram_quantile(0.5, sum by (job, weft_actor, http_request_method, http_route, le) (rate(weft_http_endpoint_duration_seconds_bucket[2m]))) >= 0.25
            and sum by (job, weft_actor, http_request_method, http_route) (increase(weft_http_endpoint_duration_seconds_count[2m])) >= 20,
            "weft_app", "$1", "weft_actor", "(.*)/.*"
          )
          > 3 * last_over_time((
            label_replace(
              sum by (job, weft_actor, http_request_method, http_route) (rate(weft_http_endpoint_duration_seconds_sum{weft_outcome="ok"}[5m] offset 1m))
              / sum by (job, weft_actor, http_request_method, http_route) (rate(weft_http_endpoint_duration_seconds_count{weft_outcome="ok"}[5m] offset 1m))
              unless sum by (job, weft_actor, http_request_method, http_route) (rate(weft_http_endpoint_client_errors_total[5m] offset 1m))
              > sum by (job, weft_actor, http_request_method, http_route) (rate(weft_http_endpoint_duration_seconds_count[5m] offset 1m)) / 10,
              "weft_app", "$1", "weft_actor", "(.*)/.*"
            )
            and on (job, weft_app) weft_app_revision != weft_app_revision offset 1m
          )[30m:15s])
          unless on (job, weft_app) label_replace(ALERTS{alertname="WeftServerSlow"}, "weft_app", "$1", "weft_actor", "(.*)/.*")
          unless on (job, weft_app) label_replace(ALERTS{alertname="WeftProviderSlow"}, "weft_app", "$1", "weft_provider", "(.*)/.*")
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Since a deploy, {{ $labels.http_route }} of {{ $labels.weft_actor }} takes three times as long."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftreleaseslow"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftreleaseslow"
      - alert: WeftRouteFailing
        expr: |
          (sum by (job, weft_actor) (increase(weft_http_results_total{weft_outcome="failed"}[10m])) >= 20)
          / sum by (job, weft_actor) (increase(weft_http_results_total[10m])) > 0.05
          or on (job, weft_actor)
          (sum by (job, weft_actor, http_request_method, http_route) (increase(weft_http_endpoint_duration_seconds_count{weft_outcome="failed"}[10m])) >= 20)
          / sum by (job, weft_actor, http_request_method, http_route) (increase(weft_http_endpoint_duration_seconds_count[10m])) > 0.05
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the requests to {{ $labels.weft_actor }}{{ with $labels.http_route }} at {{ . }}{{ end }} failed."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftroutefailing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftroutefailing"
      - alert: WeftRouteRateLimited
        expr: |
          (sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count{http_response_status_code="429"}[5m])) >= 20)
          / sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count[5m])) >= 0.5
        labels: { severity: warning }
        annotations:
          summary: "A rate limit rejects most requests to {{ $labels.http_route }} of {{ $labels.weft_actor }}."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftrouteratelimited"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftrouteratelimited"
      - alert: WeftRouteRejecting
        expr: |
          sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count{http_response_status_code=~"4..", http_response_status_code!~"404|429"}[5m])) >= 20
          and (sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count{http_response_status_code=~"[123].."}[1h])) >= 300)
            > sum by (job, weft_actor, http_route) (increase(http_server_request_duration_seconds_count[1h])) / 2
          and sum by (job, weft_actor, http_route) (irate(http_server_request_duration_seconds_count{http_response_status_code=~"[123].."}[3m]))
            <= sum by (job, weft_actor, http_route) (rate(http_server_request_duration_seconds_count{http_response_status_code=~"[123].."}[1h])) / 10
          and on (job, weft_actor) sum by (job, weft_actor) (irate(weft_http_client_errors_total[3m]))
            > 1.5 * avg_over_time(sum by (job, weft_actor) (rate(weft_http_client_errors_total[2m]))[1h:1m])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.weft_actor }} rejects the requests to {{ $labels.http_route }} that it used to serve."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftrouterejecting"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftrouterejecting"
      - alert: WeftServerFailing
        expr: |
          (sum by (job, weft_server) (increase(weft_server_duration_seconds_count{weft_server!="", weft_outcome="failed"}[10m])) >= 20)
          / sum by (job, weft_server) (increase(weft_server_duration_seconds_count[10m])) > 0.05
        labels: { severity: warning }
        annotations:
          summary: "Over 5 % of the requests to the server {{ $labels.weft_server }} failed."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftserverfailing"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftserverfailing"
      - alert: WeftServerSlow
        expr: |
          (histogram_quantile(0.5, sum by (job, weft_actor, weft_server, le) (rate(weft_server_duration_seconds_bucket[2m]))) >= 0.25)
          >= 4 * histogram_quantile(0.5, sum by (job, weft_actor, weft_server, le) (rate(weft_server_duration_seconds_bucket[1h] offset 2m)))
          and sum by (job, weft_actor, weft_server) (increase(weft_server_duration_seconds_count{weft_server!=""}[2m])) >= 20
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The server {{ $labels.weft_server }} takes four times as long as usual for {{ $labels.weft_actor }}."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftserverslow"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftserverslow"
      - alert: WeftHostSlow
        expr: |
          count by (job, instance) (
            (histogram_quantile(0.5, sum by (job, instance, weft_actor, le) (rate(weft_invocation_duration_seconds_bucket[2m]))) >= 0.05)
            >= 3 * histogram_quantile(0.5, sum by (job, instance, weft_actor, le) (rate(weft_invocation_duration_seconds_bucket[1h] offset 2m)))
            >= on (job, weft_actor) group_left 5 * min by (job, weft_actor) (
              histogram_quantile(0.5, sum by (job, instance, weft_actor, le) (rate(weft_invocation_duration_seconds_bucket[2m])))
            )
            and sum by (job, instance, weft_actor) (increase(weft_invocation_duration_seconds_count[2m])) >= 20
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is much slower than usual, and than the other hosts."
          runbook: "{{ $externalURL }}/user/runbooks.html#wefthostslow"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#wefthostslow"
      - alert: WeftAppBelowMinimum
        expr: min by (job, weft_app) (weft_app_below_minimum and present_over_time(weft_app_below_minimum[3m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.weft_app }} has actors on fewer hosts than their placement requests."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftappbelowminimum"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftappbelowminimum"
      - alert: WeftCertificateEnds
        expr: min by (job, weft_tls_server_name) (weft_tls_certificate_expiry_seconds and present_over_time(weft_tls_certificate_expiry_seconds[3m])) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.weft_tls_server_name }} expires within 14 days."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftcertificateends"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftcertificateends"
      - alert: WeftHostIdle
        expr: |
          count by (job, instance) (
            present_over_time(weft_build_info[3m])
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
          runbook: "{{ $externalURL }}/user/runbooks.html#wefthostidle"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#wefthostidle"
      - alert: WeftJobsDead
        expr: max by (job, weft_actor) (weft_jobs_stored{weft_job_state="dead"} and present_over_time(weft_jobs_stored{weft_job_state="dead"}[3m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.weft_actor }} has dead jobs, which will not run unless they are retried."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftjobsdead"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftjobsdead"
      - alert: WeftJobsLate
        expr: max by (job, weft_actor) (weft_jobs_oldest_age_seconds and present_over_time(weft_jobs_oldest_age_seconds[3m])) > 300
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A job of {{ $labels.weft_actor }} has been due for over 5 minutes."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftjobslate"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftjobslate"
      - alert: WeftRouteImpaired
        expr: max by (job, weft_app, weft_subject) (weft_condition_active{weft_kind=~"push|keys|route"} and present_over_time(weft_condition_active{weft_kind=~"push|keys|route"}[3m])) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.weft_app }} has had a problem for 3 minutes: {{ $labels.weft_subject }}."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftrouteimpaired"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftrouteimpaired"
      - alert: WeftNeedsAttention
        expr: |
          max by (job, weft_kind, weft_app, weft_subject) (weft_problem_active and present_over_time(weft_problem_active[3m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A problem needs a person: {{ $labels.weft_subject }}."
          runbook: "{{ $externalURL }}/user/runbooks.html#weftneedsattention"
          runbook_url: "{{ $externalURL }}/user/runbooks.html#weftneedsattention"

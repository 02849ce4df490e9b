# KEDA scales the hosts of the region eu to the number that Weft reports.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: weft-eu
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: weft-eu
  minReplicaCount: 1
  maxReplicaCount: 30
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown:
          policies: [{ type: Pods, value: 1, periodSeconds: 60 }]
  triggers:
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: http://prometheus.monitoring:9090
        # The figure includes the three controllers of the region, which are not in this StatefulSet.
        query: clamp_min(max(weft_capacity_hosts_wanted{weft_region="eu"}) - 3, 1)
        threshold: "1"
        # Without a value, the number of hosts stays as it is.
        ignoreNullValues: "false"

# An HPA scales the hosts of the region eu to the number that Weft reports.
# The rule is for prometheus-adapter: add it to the configuration that yours has.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weft-adapter-config
  namespace: monitoring
data:
  config.yaml: |
    externalRules:
      - seriesQuery: weft_capacity_hosts_wanted
        resources:
          namespaced: false
        # The figure includes the three controllers of the region, which are not in the StatefulSet.
        metricsQuery: clamp_min(max by (weft_region) (<<.Series>>{<<.LabelMatchers>>}) - 3, 1)
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: weft-eu
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: weft-eu
  minReplicas: 1
  maxReplicas: 30
  behavior:
    scaleDown:
      policies: [{ type: Pods, value: 1, periodSeconds: 60 }]
  metrics:
    - type: External
      external:
        metric:
          name: weft_capacity_hosts_wanted
          selector:
            matchLabels: { weft_region: eu }
        target:
          type: AverageValue
          averageValue: "1"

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
        metricsQuery: max by (weft_region) (<<.Series>>{<<.LabelMatchers>>})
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
  minReplicas: 3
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

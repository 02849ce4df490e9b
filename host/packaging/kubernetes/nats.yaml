# Three NATS servers for the lattice, which stores no data in NATS. Providers that use JetStream need servers with
# volumes.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: nats }
spec:
  replicas: 3
  serviceName: nats
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector: { matchLabels: { app: nats } }
  template:
    metadata: { labels: { app: nats } }
    spec:
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 10001, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: nats
          image: nats:2.11
          args: [--config, /etc/nats/nats.conf]
          # NATS parses each variable as a configuration value, and does not expand variables inside a string.
          env:
            - { name: SECRET, valueFrom: { secretKeyRef: { name: weft, key: nats-token } } }
            - { name: TOKEN, value: '"$(SECRET)"' }
            - name: ROUTES
              value: >-
                ["nats://route:$(SECRET)@nats-0.nats:6222",
                "nats://route:$(SECRET)@nats-1.nats:6222",
                "nats://route:$(SECRET)@nats-2.nats:6222"]
          livenessProbe: { httpGet: { path: /healthz, port: 8222 }, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /healthz, port: 8222 }, periodSeconds: 3 }
          resources: { requests: { cpu: 250m }, limits: { memory: 1Gi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: config, mountPath: /etc/nats }]
      volumes: [{ name: config, configMap: { name: nats } }]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: nats }
data:
  nats.conf: |
    http_port: 8222
    authorization { token: $TOKEN }
    cluster {
      name: weft
      port: 6222
      # Pod addresses are not advertised to clients, because they change.
      no_advertise: true
      authorization { user: route, password: $TOKEN }
      routes: $ROUTES
    }
---
apiVersion: v1
kind: Service
metadata: { name: nats }
spec: { clusterIP: None, selector: { app: nats }, ports: [{ name: client, port: 4222 }] }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: nats }
spec: { maxUnavailable: 1, selector: { matchLabels: { app: nats } } }

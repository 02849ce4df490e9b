# Three NATS servers for the lattice, and for the stores of providers on NATS without a `url`.
# Each secret is one of the server folders that `weft lattice init` writes.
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
      # This must be longer than lame_duck_duration in nats.conf.
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: { type: RuntimeDefault } }
      topologySpreadConstraints:
        - &spread
          topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: nats } }
        - { <<: *spread, topologyKey: kubernetes.io/hostname }
      containers:
        - name: nats
          image: nats:2.11-alpine
          # JetStream writes into the working folder, and a secret is read-only.
          workingDir: /data
          command: [sh, -c, 'ln -sf "/etc/nats/$HOSTNAME"/* . && exec nats-server -c nats.conf --http_port 8222 --pid /tmp/nats.pid']
          # In lame duck mode, the server lets hosts move to other servers before it stops.
          lifecycle: { preStop: { exec: { command: [nats-server, --signal, ldm=/tmp/nats.pid] } } }
          livenessProbe: { httpGet: { path: "/healthz?js-enabled-only=true", port: 8222 }, timeoutSeconds: 5 }
          # The lattice needs the server also while JetStream has no leader.
          readinessProbe: { httpGet: { path: "/healthz?js-server-only=true", port: 8222 }, periodSeconds: 3 }
          resources: { requests: { cpu: 250m }, limits: { memory: 1Gi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: nats-0, mountPath: /etc/nats/nats-0 }
            - { name: nats-1, mountPath: /etc/nats/nats-1 }
            - { name: nats-2, mountPath: /etc/nats/nats-2 }
            - { name: tmp, mountPath: /tmp }
            - { name: data, mountPath: /data }
      volumes:
        - { name: nats-0, secret: { secretName: nats-0, defaultMode: 0440 } }
        - { name: nats-1, secret: { secretName: nats-1, defaultMode: 0440 } }
        - { name: nats-2, secret: { secretName: nats-2, defaultMode: 0440 } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 20Gi } } }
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

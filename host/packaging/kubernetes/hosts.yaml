# Three controllers, and a scalable set of other hosts. They are in one List so that they can share the pod spec.
apiVersion: v1
kind: List
items:
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: { name: weft-controller }
    spec:
      replicas: 3
      serviceName: weft-hosts
      # The pods must start in parallel, because a new controller is not ready until the other controllers have started.
      podManagementPolicy: Parallel
      minReadySeconds: 10
      selector:
        matchLabels: &controllers { app: weft, controller: "true" }
      volumeClaimTemplates: &claims
        - metadata: { name: data }
          spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 20Gi } } }
      template:
        metadata: { labels: *controllers }
        spec: &pod
          automountServiceAccountToken: false
          enableServiceLinks: false
          # This must be longer than WEFT_SHUTDOWN_DELAY plus --drain-timeout.
          terminationGracePeriodSeconds: 60
          securityContext:
            runAsNonRoot: true
            fsGroup: 10001
            # Without this policy, Kubernetes makes the host's key files group-readable at each start.
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          topologySpreadConstraints:
            - &spread
              topologyKey: topology.kubernetes.io/zone
              maxSkew: 1
              whenUnsatisfiable: ScheduleAnyway
              labelSelector: { matchLabels: { app: weft } }
              matchLabelKeys: [controller]
            # A strict spread would leave pods pending as soon as one node is full.
            - { <<: *spread, topologyKey: kubernetes.io/hostname }
          containers:
            - name: host
              image: weft
              # The secret is the folder that `weft lattice add DIR pool hosts` writes.
              workingDir: /etc/weft
              # Behind an Ingress or a load balancer that proxies requests, add the network of that proxy, as in
              # `--trusted-proxy, 10.42.8.0/24`. Otherwise all clients have the proxy's address, and share one rate limit.
              # Name no wider network than the proxy's, because every pod in it can then claim any client's address.
              args: [host, --config, host.yaml]
              env:
                - { name: WEFT_HOST_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
                - { name: WEFT_CONTROLLER, valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller']" } } }
                - { name: WEFT_BOOTSTRAP_EXPECT, value: "3" }
                - { name: WEFT_LABELS, value: region=eu }
                - { name: WEFT_SHUTDOWN_DELAY, value: 15s }
              ports:
                - { name: http, containerPort: 8080 }
                - { name: monitor, containerPort: 9464 }
              startupProbe: { httpGet: { path: /live, port: monitor }, periodSeconds: 2, failureThreshold: 150 }
              livenessProbe: { httpGet: { path: /live, port: monitor }, timeoutSeconds: 5, failureThreshold: 6 }
              readinessProbe: { httpGet: { path: /ready, port: monitor }, periodSeconds: 3, timeoutSeconds: 2 }
              # The host starts to reject calls before it reaches the memory limit.
              # It reports its load as a share of the processor limit, so autoscalers need that limit.
              resources: { limits: { cpu: "2", memory: 2Gi } }
              securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
              volumeMounts:
                - { name: data, mountPath: /var/lib/weft }
                - { name: secret, mountPath: /etc/weft }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - { name: secret, secret: { secretName: weft-hosts, defaultMode: 0440 } }
            - { name: tmp, emptyDir: {} }

  # `replicas` is omitted, so that applying this file again does not reset the number of hosts.
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: { name: weft-eu }
    spec:
      serviceName: weft-hosts
      podManagementPolicy: Parallel
      minReadySeconds: 10
      selector:
        matchLabels: &others { app: weft, controller: "false" }
      volumeClaimTemplates: *claims
      template: { metadata: { labels: *others }, spec: *pod }

  # Evicting one host at a time keeps a majority of the controllers, and keeps every actor with two hosts available.
  - apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata: { name: weft }
    spec: { maxUnavailable: 1, selector: { matchLabels: { app: weft } } }

  - apiVersion: v1
    kind: Service
    metadata: { name: weft }
    spec: { selector: { app: weft }, ports: [{ name: http, port: 80, targetPort: http }] }

  # The headless Service that Prometheus scrapes.
  - apiVersion: v1
    kind: Service
    metadata: { name: weft-hosts, labels: { app: weft } }
    spec: { clusterIP: None, publishNotReadyAddresses: true, selector: { app: weft }, ports: [{ name: monitor, port: 9464 }] }

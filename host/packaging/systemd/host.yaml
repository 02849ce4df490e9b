# /etc/weft/host.yaml: the flags of `weft host`.
nats: [nats://10.0.0.1:4222, nats://10.0.0.2:4222, nats://10.0.0.3:4222]
name: eu-1
label: { region: eu, zone: a }
# These two on three hosts, in different zones.
controller: true
bootstrap-expect: 3
root-key: /etc/weft/root.key
http: 0.0.0.0:80
# For Prometheus and the load balancer only.
monitor: 0.0.0.0:9464
shutdown-delay: 15s
log-format: json

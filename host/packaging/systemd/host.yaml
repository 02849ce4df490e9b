# /etc/weft/host.yaml: the flags of `weft host`.
# Take `lattice`, `nats` and `name` from the host.yaml that `weft lattice init` wrote for this host.
lattice: default
nats: [tls://10.0.0.1:4222, tls://10.0.0.2:4222, tls://10.0.0.3:4222]
# `weft lattice init` writes these files and the root key into the host's folder.
nats-ca: /etc/weft/ca.pem
nats-creds: /etc/weft/nats.creds
nats-inbox: _INBOX_weft
name: eu-1
label: { region: eu, zone: a }
# Keep the next two keys on three hosts, in different zones. Remove them on all other hosts.
controller: true
bootstrap-expect: 3
root-key: /etc/weft/root.key
http: 0.0.0.0:80
# Only Prometheus and the load balancer should be able to reach this port.
monitor: 0.0.0.0:9464
shutdown-delay: 15s
log-format: json

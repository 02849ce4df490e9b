# Start the host in this folder, with `weft host --config host.yaml`.
lattice: "default"
nats: ["tls://127.0.0.1:24222"]
nats-ca: ca.pem
nats-creds: nats.creds
nats-inbox: _INBOX_weft
root-key: root.key
# The admin API uses this certificate if you also set `admin`.
admin-tls: admin.pem:admin.key
name: "h1"
http: "127.0.0.1:8080"
controller: true
bootstrap-expect: 1

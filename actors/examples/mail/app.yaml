apiVersion: weft/v1
name: mail
protectCallers: true
actors:
  desk:
    component: ../../../target/guests/mail.wasm
    links:
      example:mail/outbox: { provider: smtp, timeout: 10s, onFailure: error }
providers:
  smtp:
    capability: custom
    backend: outside
    wit: wit
    build: weft compile smtp --provider python
    sources: [smtp, wit]
    command: [smtp]
    hostLabels: { providers: "true" }
    env: { SMTP_SERVER: "127.0.0.1:8025", LISTEN_PORT: "2525" }
routes:
  - actor: desk

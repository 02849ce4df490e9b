apiVersion: weft/v1
name: backups
providers:
  archive:
    capability: blob-store
    backend: s3
    config: { bucket: weft, endpoint: "http://127.0.0.1:24224", accessKeyId: the-id, secretAccessKey: "${secret:s3-key}" }

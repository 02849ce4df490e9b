apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: weft
resources: [nats.yaml, hosts.yaml]
images:
  # Set this to the registry and tag that you pushed the image to.
  - { name: weft, newName: registry.example.com/weft, newTag: 0.6.0-dev }

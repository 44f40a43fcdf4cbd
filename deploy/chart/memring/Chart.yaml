# version and appVersion must be the workspace version in Cargo.toml. `make chart` checks it.
apiVersion: v2
name: memring
description: A distributed cache that any memcached client can use
type: application
version: 0.7.0-dev
appVersion: 0.7.0-dev
kubeVersion: ">=1.28.0-0"
keywords:
  - cache
  - memcached
  - cortex
  - loki
  - mimir
  - tempo
maintainers:
  - name: memring
annotations:
  artifacthub.io/license: MIT OR Apache-2.0

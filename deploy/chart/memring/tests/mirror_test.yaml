suite: mirrors
release:
  name: memring
  namespace: eu
set:
  mirrors:
    - {name: us, to: cache.us, mode: deletes, prefixes: ["user:"], existingSecret: us, extraArgs: [--to-tls]}
tests:
  - it: makes nothing without a mirror
    template: mirror.yaml
    set:
      mirrors: []
    asserts:
      - hasDocuments: {count: 0}

  - it: runs one process with the TLS and the login of the release
    template: mirror.yaml
    documentIndex: 0
    set:
      tls: {enabled: true, existingSecret: own}
      auth.existingSecret: users
    asserts:
      - equal: {path: spec.strategy.type, value: Recreate}
      - equal:
          path: spec.template.spec.containers[0].args
          value:
            - mirror
            - --from=memring.eu.svc.cluster.local:11211
            - --to=cache.us
            - --mode=deletes
            - --metrics-listen=$(POD_IP)
            - "--prefix=user:"
            - --from-ca=/etc/memring/tls/ca.crt
            - --from-server-name=memring.memring
            - --from-password-file=/etc/memring/auth/users
            - --to-tls
      - equal:
          path: spec.template.spec.volumes
          value:
            - {name: auth, secret: {secretName: users}}
            - {name: target, secret: {secretName: us}}
            - {name: tls, secret: {secretName: own, items: [{key: ca.crt, path: ca.crt}]}}

  - it: waits for a side that is not there yet
    template: mirror.yaml
    documentIndex: 0
    asserts:
      - contains:
          path: spec.template.spec.containers[0].env
          content: {name: MEMRING_MIRROR_WAIT, value: "true"}

  - it: gives the nodes memory for one log of each mode
    template: statefulset.yaml
    set:
      memory: 512
      mirrors:
        - {name: us, to: cache.us, mode: deletes}
        - {name: asia, to: cache.asia, mode: deletes}
        - {name: new, to: new-cache, mode: values}
    asserts:
      # 698 without mirrors, and 2 * 512 / 64
      - equal: {path: "spec.template.spec.containers[0].resources.limits.memory", value: 714Mi}

  - it: lets the mirror reach the nodes
    template: networkpolicy.yaml
    set:
      networkPolicy: {enabled: true, clients: [{podSelector: {}}]}
    asserts:
      - contains:
          path: spec.ingress[0].from
          content: {podSelector: {matchLabels: {app.kubernetes.io/instance: memring, app.kubernetes.io/component: mirror}}}

  - it: has the mirror scraped
    template: servicemonitor.yaml
    set:
      metrics.serviceMonitor.enabled: true
    asserts:
      - equal: {path: "spec.endpoints[1].port", value: http-mirror}

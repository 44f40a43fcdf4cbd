suite: what parent charts and meshes expect
release:
  name: r
  namespace: caches
tests:
  - it: takes a parent's domain, and another namespace
    template: statefulset.yaml
    set:
      global.clusterDomain: corp.example.
      namespaceOverride: other
    asserts:
      - equal:
          path: metadata.namespace
          value: other
      - contains:
          path: spec.template.spec.containers[0].args
          content: --join=r-memring-peers.other.svc.corp.example

  - it: prefers its own domain to a parent's
    template: statefulset.yaml
    set:
      global.clusterDomain: corp.example
      clusterDomain: own.example
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --join=r-memring-peers.caches.svc.own.example

  - it: reads sizes with a fraction
    template: statefulset.yaml
    set:
      memory: 1.5Gi
      maxItemSize: 2.5Mi
      persistence: {enabled: true, size: 3.5Gi}
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --memory-limit=1536m
      - contains:
          path: spec.template.spec.containers[0].args
          content: --max-item-size=2560k
      - equal:
          path: spec.volumeClaimTemplates[0].spec.resources.requests.storage
          value: 3584Mi

  - it: labels the series of each cache, and keeps the job
    template: servicemonitor.yaml
    set:
      metrics.serviceMonitor.enabled: true
    asserts:
      - equal:
          path: spec.jobLabel
          value: app.kubernetes.io/instance
      - equal:
          path: spec.endpoints[0].relabelings
          value: [{action: replace, targetLabel: memring_cluster, replacement: r-memring}]

  - it: gives each relabeling the action that its CRD would add
    template: servicemonitor.yaml
    set:
      mirrors: [{name: us, to: "cache.us.example.com:11211", mode: deletes}]
      metrics.serviceMonitor:
        enabled: true
        relabelings: [{targetLabel: team, replacement: shop}]
        metricRelabelings: [{targetLabel: tier, replacement: web}, {action: labeldrop, regex: pod}]
    asserts:
      - equal:
          path: spec.endpoints[*].relabelings[*].action
          value: replace
      - equal:
          path: spec.endpoints[*].metricRelabelings
          value: [{action: replace, targetLabel: tier, replacement: web}, {action: labeldrop, regex: pod}]

  - it: names the protocol for a mesh
    templates:
      - service.yaml
      - service-peers.yaml
    set:
      service.appProtocol: tcp
    asserts:
      - equal:
          path: spec.ports[0].appProtocol
          value: tcp

  - it: gives a mirror's pod labels, annotations and a priority
    template: mirror.yaml
    documentIndex: 0
    set:
      mirrors: [{name: eu, to: "eu.example:11211", mode: deletes, podLabels: {a: b}, podAnnotations: {c: d}, priorityClassName: high}]
    asserts:
      - equal:
          path: spec.template.metadata.labels.a
          value: b
      - equal:
          path: spec.template.metadata.annotations.c
          value: d
      - equal:
          path: spec.template.spec.priorityClassName
          value: high

  - it: warns of resources without memory
    template: NOTES.txt
    set:
      resources.limits.cpu: 1
    asserts:
      - matchRegexRaw:
          pattern: "WARNING: `resources` names no memory"

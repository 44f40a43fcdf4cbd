suite: the serving probe
templates:
  - statefulset.yaml
  - poddisruptionbudget.yaml
set:
  servingProbe: true
tests:
  - it: becomes the path of the readiness probe
    template: statefulset.yaml
    asserts:
      - equal:
          path: spec.template.spec.containers[0].readinessProbe.httpGet
          value: {path: "/readyz?serving", port: http-metrics}

  - it: makes the budget protect pods that are not ready
    template: poddisruptionbudget.yaml
    asserts:
      - equal:
          path: spec.unhealthyPodEvictionPolicy
          value: IfHealthyBudget

  - it: is refused with OrderedReady
    template: statefulset.yaml
    set:
      podManagementPolicy: OrderedReady
    asserts:
      - failedTemplate:
          errorPattern: servingProbe needs podManagementPolicy Parallel

  - it: is refused without a readiness probe
    template: statefulset.yaml
    set:
      readinessProbe: null
    asserts:
      - failedTemplate:
          errorPattern: servingProbe needs readinessProbe.httpGet

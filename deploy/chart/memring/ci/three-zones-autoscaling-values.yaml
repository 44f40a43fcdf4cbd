# One copy in each of three zones, with autoscaling by CPU.
replicas: 3
copies: 3
memory: 4Gi
failureDomain: zone
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: DoNotSchedule
    labelSelector:
      matchLabels:
        app.kubernetes.io/instance: "{{ .Release.Name }}"
        app.kubernetes.io/component: node
autoscaling:
  enabled: true
  minReplicas: 3
  maxReplicas: 12
  # Only a pod in each zone adds room.
  scaleUp:
    policies:
      - {type: Pods, value: 3, periodSeconds: 180}
podDisruptionBudget:
  labels:
    tier: cache
service:
  trafficDistribution: PreferClose
  ipFamilyPolicy: PreferDualStack
auth:
  existingSecret: memring-users
priorityClassName: cache
extraContainers:
  - name: log-shipper
    image: example.com/shipper:1.0
    securityContext:
      runAsUser: 20000
      runAsGroup: 20000
      readOnlyRootFilesystem: true
    resources:
      requests:
        cpu: 10m
        memory: 32Mi
      limits:
        memory: 32Mi
extraDeploy:
  - |
    apiVersion: v1
    kind: Secret
    metadata:
      name: memring-users
    stringData:
      users: "{{ .Release.Name }}:change-me"

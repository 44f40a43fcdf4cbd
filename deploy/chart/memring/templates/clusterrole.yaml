{{- /* Lets a node read the zone label of its machine. A rule cannot be limited to the pod's own machine. */ -}}
{{- if and .Values.rbac.create (include "memring.readsMachineZone" .) }}
{{- /* No namespace has a colon in its name, so releases cannot collide. */}}
{{- $name := printf "memring:%s:%s" (include "memring.namespace" .) (include "memring.fullname" .) }}
{{- $metadata := omit (include "memring.metadata" (dict "root" . "name" $name) | fromYaml) "namespace" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  - apiGroups:
      - ""
    resources:
      - nodes
    verbs:
      - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "memring.serviceAccountName" . }}
    namespace: {{ include "memring.namespace" . }}
{{- end }}

{{- /* Lets a node read its own StatefulSet, and nothing else. */ -}}
{{- if and .Values.rbac.create .Values.drainOnScaleIn.enabled }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "memring.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups:
      - apps
    resources:
      - statefulsets
    resourceNames:
      - {{ include "memring.fullname" . }}
    verbs:
      - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "memring.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "memring.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "memring.serviceAccountName" . }}
    namespace: {{ include "memring.namespace" . }}
{{- end }}

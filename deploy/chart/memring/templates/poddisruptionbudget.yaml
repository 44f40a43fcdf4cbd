{{- /* Limits evictions. A single node has no budget, which would block each drain of its machine. */ -}}
{{- $budget := .Values.podDisruptionBudget }}
{{- if and $budget.enabled (gt (include "memring.nodesMin" . | int64) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "memring.metadata" (dict "root" . "labels" $budget.labels "annotations" $budget.annotations) | nindent 2 }}
spec:
  {{- if kindIs "invalid" $budget.minAvailable }}
  maxUnavailable: {{ $budget.maxUnavailable }}
  {{- else }}
  minAvailable: {{ $budget.minAvailable }}
  {{- end }}
  {{- /* A pod that has lost its peers fails the serving probe, and may hold the last copies. */}}
  {{- with ternary "IfHealthyBudget" $budget.unhealthyPodEvictionPolicy (.Values.servingProbe | default false) }}
  unhealthyPodEvictionPolicy: {{ . }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "memring.selectorLabels" . | nindent 6 }}
{{- end }}

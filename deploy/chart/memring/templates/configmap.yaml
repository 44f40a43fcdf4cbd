{{- /* Levels by key prefix. All other options are flags. */ -}}
{{- if include "memring.toml" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "memring.metadata" (dict "root" .) | nindent 2 }}
data:
  memring.toml: |
    {{- include "memring.toml" . | trim | nindent 4 }}
{{- end }}

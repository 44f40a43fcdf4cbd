{{- /* Installs files/alerts.yaml, with `runbookBaseUrl` before its links. The original and its tests are in deploy/grafana. */ -}}
{{- with .Values.metrics.prometheusRule }}
{{- $alerts := $.Files.Get "files/alerts.yaml" }}
{{- if and .enabled (or $alerts .extraGroups) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "memring.metadata" (dict "root" $ "component" "metrics" "namespace" .namespace "labels" .labels "annotations" .annotations) | nindent 2 }}
spec:
  groups:
    {{- if $alerts }}
    {{- $groups := get (fromYaml $alerts) "groups" }}
    {{- with $base := .runbookBaseUrl }}
    {{- range $groups }}
    {{- range .rules }}
    {{- $_ := set .annotations "runbook_url" (printf "%s/%s" (trimSuffix "/" $base) .annotations.runbook_url) }}
    {{- end }}
    {{- end }}
    {{- end }}
    {{- toYaml $groups | nindent 4 }}
    {{- end }}
    {{- with .extraGroups }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}

{{- /* Lets the Prometheus operator scrape each node through the metrics service. */ -}}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "memring.metadata" (dict "root" $ "component" "metrics" "namespace" .namespace "labels" .labels "annotations" .annotations) | nindent 2 }}
spec:
  {{- /* A release has one job, but a parent chart can have several caches. The alerts compare the nodes of one `memring_cluster`. */}}
  {{- $relabelings := prepend (.relabelings | default list) (dict "targetLabel" "memring_cluster" "replacement" (include "memring.fullname" $)) }}
  jobLabel: app.kubernetes.io/instance
  namespaceSelector:
    matchNames:
      - {{ include "memring.namespace" $ }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ include "memring.name" $ }}
      app.kubernetes.io/instance: {{ $.Release.Name }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: http-metrics
      path: /metrics
      {{- /* While nodes without TLS are allowed, all nodes answer without it, too. */}}
      {{- if and (include "memring.hasTls" $) (not $.Values.tls.allowPlainPeers) }}
      scheme: https
      tlsConfig:
        {{- if .tlsConfig }}
        {{- toYaml .tlsConfig | nindent 8 }}
        {{- else }}
        serverName: {{ include "memring.nodesHost" $ }}
        ca:
          secret:
            name: {{ include "memring.tlsSecret" $ }}
            key: ca.crt
        {{- end }}
      {{- end }}
      {{- with .interval }}
      interval: {{ . }}
      {{- end }}
      {{- with .scrapeTimeout }}
      scrapeTimeout: {{ . }}
      {{- end }}
      relabelings:
        {{- include "memring.relabelings" $relabelings | nindent 8 }}
      {{- with .metricRelabelings }}
      metricRelabelings:
        {{- include "memring.relabelings" . | nindent 8 }}
      {{- end }}
    {{- if $.Values.mirrors }}
    - port: http-mirror
      path: /metrics
      relabelings:
        {{- include "memring.relabelings" $relabelings | nindent 8 }}
      {{- range $name, $value := pick . "interval" "scrapeTimeout" }}
      {{- if $value }}
      {{- dict $name $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- with .metricRelabelings }}
      metricRelabelings:
        {{- include "memring.relabelings" . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{- /* A list of relabelings with the action that the CRD would add. Argo CD takes a missing default for a difference. */ -}}
{{- define "memring.relabelings" -}}
{{- $complete := list }}
{{- range . }}
{{- $complete = append $complete (merge (deepCopy .) (dict "action" "replace")) }}
{{- end }}
{{- toYaml $complete }}
{{- end }}

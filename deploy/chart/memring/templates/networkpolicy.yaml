{{- /*
Clients reach the client port, nodes reach each other, and monitoring reaches the metrics port, which can also drain a node.
Probes come from the pod's own machine, which network policies always allow.
*/ -}}
{{- with .Values.networkPolicy }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "memring.metadata" (dict "root" $ "labels" .labels "annotations" .annotations) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "memring.selectorLabels" $ | nindent 6 }}
  policyTypes:
    - Ingress
    {{- if .egress.enabled }}
    - Egress
    {{- end }}
  ingress:
    - ports:
        - port: client
          protocol: TCP
        {{- if include "memring.hasTls" $ }}
        - port: 11211
          protocol: TCP
        {{- end }}
        {{- range $.Values.clientPorts }}
        - port: c-{{ .name }}
          protocol: TCP
        {{- end }}
      {{- with .clients }}
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name }}
              app.kubernetes.io/component: test
        {{- if $.Values.mirrors }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name }}
              app.kubernetes.io/component: mirror
        {{- end }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - port: peers
          protocol: TCP
        - port: peers-udp
          protocol: UDP
      from:
        - podSelector:
            matchLabels:
              {{- include "memring.selectorLabels" $ | nindent 14 }}
    - ports:
        - port: http-metrics
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              {{- include "memring.selectorLabels" $ | nindent 14 }}
        {{- with .monitoring }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if .egress.enabled }}
  egress:
    - ports:
        - port: 11212
          protocol: TCP
        - port: 11212
          protocol: UDP
      to:
        - podSelector:
            matchLabels:
              {{- include "memring.selectorLabels" $ | nindent 14 }}
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    {{- if include "memring.usesApi" $ }}
    - ports:
        {{- range .egress.apiServerPorts }}
        - port: {{ int64 . }}
          protocol: TCP
        {{- end }}
    {{- end }}
    {{- with .egress.extra }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

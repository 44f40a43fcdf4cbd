{{- /*
The address for clients. It must have no other port: clients that use SRV records send their traffic to all ports.

With TLS, a second service inside the cluster always has TLS. The first one has none while `tls.allowPlainClients` is set. It finds its
port by name, because the port differs between pods during a rollout.

Each of `clientPorts` has a service of its own, for the same reason as above.
*/ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "memring.metadata" (dict "root" . "labels" .Values.service.labels "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.service.headless }}
  clusterIP: None
  {{- end }}
  {{- with include "memring.ipFamilies" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- with .Values.service.trafficDistribution }}
  {{- if semverCompare ">=1.31-0" $.Capabilities.KubeVersion.Version }}
  trafficDistribution: {{ . }}
  {{- end }}
  {{- end }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "memring.selectorLabels" . | nindent 4 }}
  ports:
    - name: memcached-client
      port: {{ .Values.service.port }}
      targetPort: client
      protocol: TCP
      {{- include "memring.appProtocol" $ }}
{{- if include "memring.hasTls" . }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "memring.metadata" (dict "root" . "suffix" "-tls") | nindent 2 }}
spec:
  type: ClusterIP
  {{- if .Values.service.headless }}
  clusterIP: None
  {{- end }}
  {{- with include "memring.ipFamilies" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- with .Values.service.trafficDistribution }}
  {{- if semverCompare ">=1.31-0" $.Capabilities.KubeVersion.Version }}
  trafficDistribution: {{ . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "memring.selectorLabels" . | nindent 4 }}
  ports:
    - name: memcached-client
      port: {{ .Values.service.port }}
      targetPort: 11211
      protocol: TCP
      {{- include "memring.appProtocol" $ }}
{{- end }}
{{- range .Values.clientPorts }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "memring.metadata" (dict "root" $ "suffix" (printf "-%s" .name)) | nindent 2 }}
spec:
  type: ClusterIP
  {{- if $.Values.service.headless }}
  clusterIP: None
  {{- end }}
  {{- with include "memring.ipFamilies" $ | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- with $.Values.service.trafficDistribution }}
  {{- if semverCompare ">=1.31-0" $.Capabilities.KubeVersion.Version }}
  trafficDistribution: {{ . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "memring.selectorLabels" $ | nindent 4 }}
  ports:
    - name: memcached-client
      port: {{ $.Values.service.port }}
      targetPort: c-{{ .name }}
      protocol: TCP
      {{- include "memring.appProtocol" $ }}
{{- end }}

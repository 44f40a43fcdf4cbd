{{- /* The pod of a node. */ -}}

{{- define "memring.podSpec" -}}
serviceAccountName: {{ include "memring.serviceAccountName" . }}
automountServiceAccountToken: false
{{- /* Service links of a service named memring would set MEMRING_PORT, which is an option of the node. */}}
enableServiceLinks: false
terminationGracePeriodSeconds: {{ include "memring.graceSeconds" . }}
{{- with include "memring.imagePullSecrets" . }}
{{ . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.schedulerName }}
schedulerName: {{ . }}
{{- end }}
{{- with .Values.runtimeClassName }}
runtimeClassName: {{ . }}
{{- end }}
{{- if not (kindIs "invalid" .Values.hostUsers) }}
hostUsers: {{ .Values.hostUsers }}
{{- end }}
{{- with .Values.dnsPolicy }}
dnsPolicy: {{ . }}
{{- end }}
{{- range $name := list "dnsConfig" "hostAliases" "nodeSelector" "tolerations" }}
{{- with get $.Values $name }}
{{ $name }}:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- with include "memring.affinity" . }}
affinity:
  {{- . | nindent 2 }}
{{- end }}
{{- if kindIs "invalid" .Values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- include "memring.topologySpread" . | trim | nindent 2 }}
{{- else if .Values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- tpl (toYaml .Values.topologySpreadConstraints) . | nindent 2 }}
{{- end }}
securityContext:
  {{- include "memring.securityContext" (dict "root" . "context" .Values.podSecurityContext) | nindent 2 }}
{{- with .Values.initContainers }}
initContainers:
  {{- tpl (toYaml .) $ | nindent 2 }}
{{- end }}
containers:
  - name: memring
    image: {{ include "memring.image" . | quote }}
    imagePullPolicy: {{ include "memring.imagePullPolicy" . }}
    command:
      - memring
    args:
      {{- include "memring.args" . | nindent 6 }}
    env:
      {{- include "memring.env" . | nindent 6 }}
    {{- with .Values.extraEnvFrom }}
    envFrom:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    ports:
      - name: client
        containerPort: {{ ternary 11214 11211 (eq (include "memring.hasPlainClients" .) "true") }}
        protocol: TCP
      {{- if include "memring.hasPlainClients" . }}
      - name: client-tls
        containerPort: 11211
        protocol: TCP
      {{- end }}
      {{- range .Values.clientPorts }}
      - name: c-{{ .name }}
        containerPort: {{ int64 .port }}
        protocol: TCP
      {{- end }}
      - name: peers
        containerPort: 11212
        protocol: TCP
      - name: peers-udp
        containerPort: 11212
        protocol: UDP
      - name: http-metrics
        containerPort: 11213
        protocol: TCP
    {{- with include "memring.startupProbe" . }}
    startupProbe:
      {{- include "memring.probe" (dict "root" $ "probe" (fromYaml .)) | nindent 6 }}
    {{- end }}
    {{- with include "memring.readinessProbe" . }}
    readinessProbe:
      {{- include "memring.probe" (dict "root" $ "probe" (fromYaml .)) | nindent 6 }}
    {{- end }}
    {{- with .Values.livenessProbe }}
    livenessProbe:
      {{- include "memring.probe" (dict "root" $ "probe" .) | nindent 6 }}
    {{- end }}
    lifecycle:
      preStop:
        exec:
          command:
            - memring
            - prestop
            - --linger={{ int64 .Values.lingerSeconds }}s
            {{- /* Without a limit, a drain may also use the grace period's time for the stop: a drained node stops at once. */}}
            {{- if and .Values.drainOnScaleIn.enabled (or .Values.drainOnScaleIn.waitSeconds (include "memring.stopWaitSeconds" .)) }}
            - --wait={{ include "memring.drainSeconds" . }}s
            {{- end }}
    resources:
      {{- include "memring.resources" . | nindent 6 }}
    {{- with .Values.resizePolicy }}
    resizePolicy:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    securityContext:
      {{- include "memring.securityContext" (dict "root" . "context" .Values.securityContext) | nindent 6 }}
    {{- with include "memring.volumeMounts" . | trim }}
    volumeMounts:
      {{- . | nindent 6 }}
    {{- end }}
  {{- with .Values.extraContainers }}
  {{- tpl (toYaml .) $ | nindent 2 }}
  {{- end }}
{{- with include "memring.volumes" . | trim }}
volumes:
  {{- . | nindent 2 }}
{{- end }}
{{- end -}}

{{- /*
The startup probe, completed by what the values leave out. It allows at least an hour, because the first pods also wait for machines
for the others. If the values allow less time than the chart would, a strict probe could restart a filling node again and again.
Such a probe gets the path that passes after five minutes.
*/ -}}
{{- define "memring.startupProbe" -}}
{{- with .Values.startupProbe -}}
{{- $probe := deepCopy . -}}
{{- $seconds := max 3600 (include "memring.fillSeconds" $ | int64) -}}
{{- $period := .periodSeconds | default 10 | int64 -}}
{{- $needed := div (add $seconds $period -1) $period -}}
{{- $threshold := .failureThreshold | default (max 3600 $needed) | int64 -}}
{{- $_ := set $probe "failureThreshold" $threshold -}}
{{- if and .httpGet (not (.httpGet).path) -}}
{{- $_ := set $probe.httpGet "path" (ternary "/startupz?strict" "/startupz" (ge $threshold $needed)) -}}
{{- end -}}
{{- toYaml $probe -}}
{{- end -}}
{{- end -}}

{{- define "memring.readinessProbe" -}}
{{- with .Values.readinessProbe -}}
{{- $probe := deepCopy . -}}
{{- if and $.Values.servingProbe .httpGet -}}{{- $_ := set $probe.httpGet "path" "/readyz?serving" -}}{{- end -}}
{{- toYaml $probe -}}
{{- end -}}
{{- end -}}

{{- /* A probe. With TLS, the metrics port speaks HTTPS. Parameters: `root`, `probe`. */ -}}
{{- define "memring.probe" -}}
{{- $probe := deepCopy .probe -}}
{{- if and (include "memring.hasTls" .root) (eq (toString (dig "httpGet" "port" "" $probe)) "http-metrics") -}}
{{- $probe = merge $probe (dict "httpGet" (dict "scheme" "HTTPS")) -}}
{{- end -}}
{{- toYaml $probe -}}
{{- end -}}

{{- /*
A security context. OpenShift assigns user and group ids to each namespace and refuses others, so `openshift` omits them.
Parameters: `root`, `context`.
*/ -}}
{{- define "memring.securityContext" -}}
{{- if .root.Values.openshift -}}
{{- omit .context "runAsUser" "runAsGroup" "fsGroup" | toYaml -}}
{{- else -}}
{{- toYaml .context -}}
{{- end -}}
{{- end -}}

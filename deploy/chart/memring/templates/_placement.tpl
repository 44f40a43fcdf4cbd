{{- /* Where pods run, and which of them count as one failure domain. */ -}}

{{- define "memring.topologySpread" -}}
{{- range $key := list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
- maxSkew: 1
  topologyKey: {{ $key }}
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels:
      {{- include "memring.selectorLabels" $ | nindent 6 }}
{{- end }}
{{- end -}}

{{- /*
`affinity`, with soft anti-affinity unless the values have their own rules for spreading. The scheduler ignores all soft spread
constraints on a machine that lacks one of their labels, but it applies each term of an anti-affinity by itself. Zones weigh more than
machines, because the smallest zone limits what the cache holds.
*/ -}}
{{- define "memring.affinity" -}}
{{- $affinity := tpl (toYaml (.Values.affinity | default dict)) . | fromYaml -}}
{{- if and (kindIs "invalid" .Values.topologySpreadConstraints) (not (hasKey $affinity "podAntiAffinity")) -}}
{{- $selector := dict "matchLabels" (include "memring.selectorLabels" . | fromYaml) -}}
{{- $terms := list -}}
{{- range $key, $weight := dict "kubernetes.io/hostname" 50 "topology.kubernetes.io/zone" 100 -}}
{{- $terms = append $terms (dict "weight" $weight "podAffinityTerm" (dict "topologyKey" $key "labelSelector" $selector)) -}}
{{- end -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $terms) -}}
{{- end -}}
{{- with $affinity }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- /* The key that seals what nodes send each other by UDP. Upgrades keep it. Without a cluster, each rendering has a new one. */ -}}
{{- if and (include "memring.hasTls" .) (not .Values.tls.gossipSecret) }}
{{- $live := lookup "v1" "Secret" (include "memring.namespace" .) (include "memring.gossipSecret" .) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "memring.metadata" (dict "root" . "suffix" "-gossip") | nindent 2 }}
type: Opaque
data:
  gossip.keys: {{ dig "data" "gossip.keys" "" $live | default (randBytes 32 | b64enc) }}
{{- end }}

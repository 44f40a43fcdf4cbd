{{- /* Refuses values that contradict each other, and names the first conflict. values.schema.json checks single values. */ -}}

{{- define "memring.checks" -}}
{{- if gt (len (include "memring.fullname" .)) 50 -}}
{{- fail (printf "memring: fullnameOverride %s is longer than 50 characters" .Values.fullnameOverride) -}}
{{- end -}}
{{- if and .Values.service.headless (ne .Values.service.type "ClusterIP") -}}
{{- fail (printf "memring: service.headless needs service.type ClusterIP, not %s" .Values.service.type) -}}
{{- end -}}
{{- if and .Values.failureDomain .Values.zone.name -}}
{{- fail "memring: set failureDomain or zone.name, not both" -}}
{{- end -}}
{{- include "memring.checkNode" . -}}
{{- include "memring.checkProbe" . -}}
{{- include "memring.checkTls" . -}}
{{- include "memring.checkMove" . -}}
{{- include "memring.checkTimes" . -}}
{{- if and .Values.autoscaling.enabled .Values.keda.enabled -}}
{{- fail "memring: enable autoscaling or keda, not both" -}}
{{- end -}}
{{- $autoscaling := .Values.autoscaling -}}
{{- if $autoscaling.enabled -}}
{{- include "memring.checkScaling" (dict "root" . "name" "autoscaling" "scaling" $autoscaling "least" "minReplicas" "most" "maxReplicas") -}}
{{- end -}}
{{- $keda := .Values.keda -}}
{{- if $keda.enabled -}}
{{- include "memring.checkScaling" (dict "root" . "name" "keda" "scaling" $keda "least" "minReplicaCount" "most" "maxReplicaCount") -}}
{{- end -}}
{{- end -}}

{{- define "memring.checkNode" -}}
{{- $memory := include "memring.kibibytes" (dict "text" .Values.memory "unit" 1024) | int64 -}}
{{- $item := include "memring.kibibytes" (dict "text" .Values.maxItemSize "unit" 0) | int64 -}}
{{- if gt (mul $item 2) $memory -}}
{{- fail (printf "memring: maxItemSize %v is more than half of memory %v" .Values.maxItemSize .Values.memory) -}}
{{- end -}}
{{- $copies := int64 .Values.copies -}}
{{- range $name := list "readLevel" "writeLevel" -}}
{{- $level := get $.Values $name | toString -}}
{{- if and (regexMatch "^[0-9]+$" $level) (gt (int64 $level) $copies) -}}
{{- fail (printf "memring: %s %s is more than copies %d" $name $level $copies) -}}
{{- end -}}
{{- end -}}
{{- if gt (int64 .Values.coldCopies) $copies -}}
{{- fail (printf "memring: coldCopies %d is more than copies %d" (int64 .Values.coldCopies) $copies) -}}
{{- end -}}
{{- $shares := 0 | int64 -}}
{{- range include "memring.namespaces" . | fromJsonArray -}}
{{- if gt (int64 .coldCopies) $copies -}}
{{- fail (printf "memring: namespaces %s: coldCopies %d is more than copies %d" .prefix (int64 .coldCopies) $copies) -}}
{{- end -}}
{{- $min := include "memring.shareKiB" (dict "share" (.memoryMin | default 0) "memory" $.Values.memory) | int64 -}}
{{- if and .memoryMax (gt $min (include "memring.shareKiB" (dict "share" .memoryMax "memory" $.Values.memory) | int64)) -}}
{{- fail (printf "memring: namespaces %s: memoryMin %v is more than memoryMax %v" .prefix .memoryMin .memoryMax) -}}
{{- end -}}
{{- $shares = add $shares $min -}}
{{- end -}}
{{- if gt $shares $memory -}}
{{- fail (printf "memring: namespaces: their memoryMin come to %d Mi, more than memory %v" (div $shares 1024) .Values.memory) -}}
{{- end -}}
{{- $file := include "memring.diskFileMiB" . | int64 -}}
{{- if and (include "memring.hasDisk" .) (or (lt $file 64) (gt $file 8388608)) -}}
{{- fail (printf "memring: disk.size %v is not between 68Mi and 8Ti" .Values.disk.size) -}}
{{- end -}}
{{- if .Values.persistence.enabled -}}
{{- $size := div (include "memring.kibibytes" (dict "text" .Values.persistence.size "unit" 1024)) 1024 | int64 -}}
{{- if gt (include "memring.hintDiskMiB" . | int64) $size -}}
{{- fail (printf "memring: persistence.hintDisk %v is more than persistence.size %v" .Values.persistence.hintDisk .Values.persistence.size) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "memring.checkProbe" -}}
{{- if .Values.servingProbe -}}
{{- if eq .Values.podManagementPolicy "OrderedReady" -}}
{{- fail "memring: servingProbe needs podManagementPolicy Parallel: OrderedReady replaces no lost pod while the survivor is not ready" -}}
{{- end -}}
{{- if not (.Values.readinessProbe).httpGet -}}
{{- fail "memring: servingProbe needs readinessProbe.httpGet" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "memring.checkTls" -}}
{{- if include "memring.hasTls" . -}}
{{- $cluster := include "memring.clusterName" . -}}
{{- if not (regexMatch "^[A-Za-z0-9]([-.A-Za-z0-9]*[A-Za-z0-9])?$" $cluster) -}}
{{- fail (printf "memring: clusterName %s cannot be in a certificate: letters, digits, hyphens and dots can" $cluster) -}}
{{- end -}}
{{- $monitor := .Values.metrics.serviceMonitor -}}
{{- $isElsewhere := and $monitor.namespace (ne $monitor.namespace (include "memring.namespace" .)) -}}
{{- if and $monitor.enabled $isElsewhere (not $monitor.tlsConfig) -}}
{{- fail (printf "memring: metrics.serviceMonitor.namespace %s has no Secret with the CA: set metrics.serviceMonitor.tlsConfig" $monitor.namespace) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /*
Nodes with TLS and nodes without it refuse each other, so the first new pod of a rollout would find no other node. In between, all
nodes must accept both.
*/ -}}
{{- define "memring.checkMove" -}}
{{- $live := lookup "apps/v1" "StatefulSet" (include "memring.namespace" .) (include "memring.fullname" .) -}}
{{- if dig "spec" "replicas" 0 $live | int64 -}}
{{- $before := include "memring.peersAccepted" (dig "spec" "template" "spec" "containers" list $live | toJson) -}}
{{- $after := include "memring.peersAccepted" (include "memring.args" .) -}}
{{- if and (ne $before $after) (ne $before "all") (ne $after "all") -}}
{{- fail "memring: to change tls.enabled, first upgrade with tls.enabled=true and tls.allowPlainPeers=true, and wait until all pods are replaced" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Which nodes a node accepts, by the text of its flags. */ -}}
{{- define "memring.peersAccepted" -}}
{{- if contains "--allow-plain-peers" . -}}all{{- else if contains "--gossip-keys" . -}}secure{{- else -}}plain{{- end -}}
{{- end -}}

{{- define "memring.checkTimes" -}}
{{- $needed := include "memring.graceSecondsMin" . | int64 -}}
{{- if lt (include "memring.graceSeconds" . | int64) $needed -}}
{{- fail (printf "memring: terminationGracePeriodSeconds %v is less than %d: lingerSeconds %v + longest drain %s + stopWaitSeconds %s + 10" .Values.terminationGracePeriodSeconds $needed .Values.lingerSeconds (include "memring.drainSeconds" .) (include "memring.stopWaitSeconds" .)) -}}
{{- end -}}
{{- end -}}

{{- /* Parameters: `root`, the section `scaling`, its `name`, and the names of its minimum (`least`) and maximum (`most`). */ -}}
{{- define "memring.checkScaling" -}}
{{- $values := .root.Values -}}
{{- $least := int64 (get .scaling .least) -}}
{{- $most := int64 (get .scaling .most) -}}
{{- if not $values.drainOnScaleIn.enabled -}}
{{- fail (printf "memring: %s.enabled needs drainOnScaleIn.enabled, or each scale-in loses copies" .name) -}}
{{- end -}}
{{- if lt $least (int64 $values.copies) -}}
{{- fail (printf "memring: %s.%s %d is less than copies %d" .name .least $least (int64 $values.copies)) -}}
{{- end -}}
{{- if lt $most $least -}}
{{- fail (printf "memring: %s.%s %d is less than %s.%s %d" .name .most $most .name .least $least) -}}
{{- end -}}
{{- $period := include "memring.scaleDownPeriod" (dict "root" .root "scaleDown" .scaling.scaleDown) | int64 -}}
{{- $drain := include "memring.drainSeconds" .root | int64 -}}
{{- if lt $period $drain -}}
{{- fail (printf "memring: %s.scaleDown.periodSeconds %d is less than the longest drain, %d s" .name $period $drain) -}}
{{- end -}}
{{- end -}}

{{- /* Rejects values that are unsafe together. values.schema.json checks each value alone. */}}
{{- $replicas := int .Values.replicas }}
{{- $tolerance := div (sub $replicas 1) 2 }}
{{- $sip := .Values.sip }}

{{- if lt $replicas 3 }}
{{- fail (printf "replicas is %d, so restarting one pod would lose the quorum: use at least 3" $replicas) }}
{{- end }}
{{- if eq (mod $replicas 2) 0 }}
{{- fail (printf "replicas is %d, which tolerates no more failures than %d: use an odd number" $replicas (sub $replicas 1)) }}
{{- end }}
{{- if gt (int .Values.maxUnavailable) $tolerance }}
{{- fail (printf "maxUnavailable is %v, so evictions could lose the quorum of %d replicas: use at most %d" .Values.maxUnavailable $replicas $tolerance) }}
{{- end }}
{{- range .Values.extraEnv }}
{{- if regexMatch "^HOLDLINE_(NODE_(ID|ROLE|DATA_DIR)|CLUSTER_(MEMBERS|JOIN|ADVERTISE|RPC|KEY|KEY_FILE|AUTO_PROMOTE))$" .name }}
{{- fail (printf "extraEnv sets %s, but the chart manages the cluster's members and their data: remove it" .name) }}
{{- end }}
{{- end }}

{{- if and (eq $sip.mode "virtualIP") (lt (len $sip.virtualIP.addresses) $replicas) }}
{{- fail (printf "sip.virtualIP.addresses has %d addresses for %d replicas: list one for each" (len $sip.virtualIP.addresses) $replicas) }}
{{- end }}
{{- $public := len $sip.host.publicAddresses }}
{{- if and (eq $sip.mode "host") $public (lt $public $replicas) }}
{{- fail (printf "sip.host.publicAddresses has %d hosts for %d replicas: list each host that may run a pod" $public $replicas) }}
{{- end }}
{{- if and (eq $sip.mode "loadBalancer") (not $sip.loadBalancer.address) }}
{{- fail "sip.loadBalancer.address is empty, but the nodes must put it in their SIP messages: reserve an address, and set it" }}
{{- end }}
{{- if and (eq $sip.mode "loadBalancer") (regexMatch `(?m)^[^#\n]*\b(media\s*=\s*["']relay|srtp\s*=\s*["']required)["']` .Values.configuration) }}
{{- fail "the configuration requires the media relay, which a load balancer cannot reach, so calls would be rejected: choose another sip.mode, or set media = \"direct\" and remove srtp = \"required\"" }}
{{- end }}
{{- range $sip.listeners }}
{{- if and (has .transport (list "tls" "wss")) (not $sip.tlsSecret) }}
{{- fail (printf "a %s listener needs a certificate: set sip.tlsSecret" .transport) }}
{{- end }}
{{- end }}
{{- if and .Values.monitoring.serviceMonitor.enabled (not .Values.monitoring.serviceMonitor.tokenSecret) }}
{{- fail "Prometheus needs an API token to scrape the nodes: set monitoring.serviceMonitor.tokenSecret" }}
{{- end }}
{{- if and .Values.monitoring.serviceMonitor.enabled (not .Values.monitoring.serviceMonitor.tlsConfig) }}
{{- fail "Prometheus must verify the nodes before it sends its token: set monitoring.serviceMonitor.tlsConfig" }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if ne (toString (first .spec.template.spec.containers).securityContext.runAsUser) (include "holdline.user" $) }}
{{- fail "sip.mode cannot change to or from virtualIP, because the data would belong to another user: install a new release" }}
{{- end }}
{{- $members := int (get .metadata.annotations "holdline/members") }}
{{- $ready := int .status.readyReplicas }}
{{- $restarts := ne (get .metadata.annotations "holdline/pod-values") (include "holdline.podValues" $) }}
{{- /* A rolling update begins with the last pod, whatever the state of the others, and ignores the disruption budget. */}}
{{- if and $restarts (eq $ready (add1 (div $members 2))) (not $.Values.allowQuorumLoss) }}
{{- range lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $.Release.Name (sub $members 1)) | dig "status" "conditions" list }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "only %d of %d pods are ready, so restarting another would lose the quorum: fix them first, or set allowQuorumLoss" $ready $members) }}
{{- end }}
{{- end }}
{{- end }}
{{- $stale := list }}
{{- range untilStep $members $replicas 1 }}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $.Release.Name .) }}
{{- $stale = append $stale .metadata.name }}
{{- end }}
{{- end }}
{{- if $stale }}
{{- fail (printf "the new pods would get the volumes of removed nodes, which cannot rejoin; run: kubectl delete pvc --namespace %s %s" $.Release.Namespace (join " " $stale)) }}
{{- end }}
{{- end }}

{{- if and .Release.IsInstall .Values.initialize }}
# Not a post-install hook: `helm install --wait` runs those after the pods are ready, and they need this Job for that.
{{ include "holdline.job" (dict "root" . "name" "init" "validate" true "args" (list "cluster" "init" "--wait=15m")) }}
---
{{- end }}
{{- $keep := include "holdline.addresses" (list .Release.Name .Values.replicas "%s:7060") }}
# Drains and removes the nodes that the new revision has no pod for. If it fails, Helm leaves the pods as they are.
{{ include "holdline.job" (dict "root" . "name" "prune" "hooks" "pre-upgrade,pre-rollback" "args" (list "member" "prune" "--yes" "--keep" $keep)) }}
{{- if .Values.configuration }}
{{- $args := list "config" "apply" "/etc/holdline/cluster.toml" "--comment" (printf "Helm revision %d" .Release.Revision) }}
{{- if .Values.confirmDestructiveChanges }}
{{- $args = append $args "--yes" }}
{{- end }}
---
# After the upgrade, because the configuration may need the new version or a new listener.
{{ include "holdline.job" (dict "root" . "name" "apply" "hooks" "post-upgrade,post-rollback" "validate" true "args" $args) }}
{{- end }}

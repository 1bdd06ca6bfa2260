{{- $name := .Release.Name }}
{{- /* No node is ready without a configuration, and an empty document is invalid. */}}
{{- $configuration := .Values.configuration | default "[sip]\n" | b64enc | quote -}}
# A Secret, because the configuration contains the passwords of trunks.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-configuration
  labels: {{- include "holdline.labels" . | nindent 4 }}
data:
  initial.toml: {{ $configuration }}
  # A Job mounts this key, so that it cannot apply an older copy from the kubelet's cache.
  {{ sha256sum .Values.configuration }}.toml: {{ $configuration }}
{{- if not (or .Values.existingSecret (lookup "v1" "Secret" .Release.Namespace (print $name "-keys"))) }}
---
# A hook, so that no upgrade, rollback or uninstall changes or deletes the keys.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-keys
  labels: {{- include "holdline.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
stringData:
  cluster.key: {{ randBytes 32 | sha256sum | quote }}
  admin.token: {{ randBytes 32 | sha256sum | quote }}
{{- end }}
{{- $sip := .Values.sip }}
{{- $listeners := dict }}
{{- if eq $sip.mode "virtualIP" }}
{{- range $ordinal, $address := $sip.virtualIP.addresses }}
{{- $_ := set $listeners (printf "%s-%d" $name $ordinal) (include "holdline.listeners" (list $sip $address "")) }}
{{- end }}
{{- else if eq $sip.mode "host" }}
{{- range $address, $public := $sip.host.publicAddresses }}
{{- $_ := set $listeners $address (include "holdline.listeners" (list $sip $address $public)) }}
{{- end }}
{{- end }}
{{- if $listeners }}
---
# An environment variable cannot select an address by the pod's ordinal or host, but a file name can.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "holdline.labels" . | nindent 4 }}
data:
  {{- range $file, $value := $listeners }}
  {{ $file }}.toml: |
    # This section marks the file as a node file.
    [node]
    [sip]
    listener = {{ $value }}
  {{- end }}
{{- end }}

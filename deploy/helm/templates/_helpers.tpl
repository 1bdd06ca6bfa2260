{{- define "holdline.labels" -}}
app.kubernetes.io/name: holdline
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the nodes, but not the pods of the Jobs. */}}
{{- define "holdline.selector" -}}
{{ include "holdline.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The addresses of the first pods, separated by commas. Arguments: release name, count, format of one host name. */}}
{{- define "holdline.addresses" -}}
{{- $name := index . 0 }}
{{- range $ordinal := until (int (index . 1)) }}
{{- if $ordinal }},{{ end }}{{ printf (index $ 2) (printf "%s-%d.%s" $name $ordinal $name) }}
{{- end }}
{{- end }}

{{/* The value of sip.listener in TOML. Arguments: .Values.sip, the pod's SIP address, its public address or "". */}}
{{- define "holdline.listeners" -}}
{{- $sip := index . 0 -}}
[{{ range $sip.listeners -}}
{transport="{{ .transport }}",address="{{ index $ 1 }}:{{ .port }}"
{{- if eq $sip.mode "loadBalancer" }},advertise="{{ $sip.loadBalancer.address }}:{{ .port }}",local_networks=[]
{{- else if index $ 2 }},advertise="{{ index $ 2 }}:{{ .port }}"{{ end }}},
{{- end }}]
{{- end }}

{{/* Kubernetes gives capabilities only to root, and moving a virtual IP needs two. */}}
{{- define "holdline.user" -}}
{{ eq .Values.sip.mode "virtualIP" | ternary 0 65532 }}
{{- end }}

{{/* Changes whenever an upgrade may restart the pods. */}}
{{- define "holdline.podValues" -}}
{{- $values := omit .Values "replicas" "maxUnavailable" "allowQuorumLoss" "initialize" "configuration" "confirmDestructiveChanges" "monitoring" -}}
{{ list .Chart.Version .Chart.AppVersion $values | toJson | sha256sum }}
{{- end }}

{{/* The fields that the pods of the nodes and of the Jobs share. */}}
{{- define "holdline.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. Arguments: the root context, the user ID. */}}
{{- define "holdline.container" -}}
{{- $root := index . 0 }}
{{- $user := int (index . 1) -}}
image: {{ printf "%s:%s" $root.Values.image.repository ($root.Values.image.tag | default $root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  runAsUser: {{ $user }}
  runAsNonRoot: {{ ne $user 0 }}
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]{{ if eq $user 0 }}, add: [NET_ADMIN, NET_RAW]{{ end }}}
{{- end }}

{{- define "holdline.keysVolume" -}}
name: keys
secret: {secretName: {{ .Values.existingSecret | default (print .Release.Name "-keys") | quote }}, defaultMode: 288} # 0440
{{- end }}

{{/* A Job that runs commands against the cluster. Keys: root, name, hooks, args, and optionally validate. */}}
{{- define "holdline.job" -}}
{{- $root := .root -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $root.Release.Name }}-{{ .name }}
  labels: {{- include "holdline.labels" $root | nindent 4 }}
  {{- with .hooks }}
  annotations:
    helm.sh/hook: {{ . }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
spec:
  backoffLimit: 1
  template:
    metadata:
      labels: {{- include "holdline.labels" $root | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "holdline.pod" $root | nindent 6 }}
      {{- if .validate }}
      initContainers:
        - name: validate
          {{- include "holdline.container" (list $root 65532) | nindent 10 }}
          args: [config, validate, /etc/holdline/cluster.toml]
          volumeMounts: [{name: configuration, mountPath: /etc/holdline}]
      {{- end }}
      containers:
        - name: {{ .name }}
          {{- include "holdline.container" (list $root 65532) | nindent 10 }}
          args: {{ toJson .args }}
          env:
            - {name: HOLDLINE_URL, value: {{ include "holdline.addresses" (list $root.Release.Name 3 "https://%s:8060") | quote }}}
            - {name: HOLDLINE_TOKEN_FILE, value: /run/keys/admin.token}
            - {name: HOLDLINE_CLUSTER_KEY_FILE, value: /run/keys/cluster.key}
          volumeMounts:
            - {name: keys, mountPath: /run/keys}
            {{- if .validate }}
            - {name: configuration, mountPath: /etc/holdline}
            {{- end }}
      volumes:
        - {{ include "holdline.keysVolume" $root | indent 10 | trim }}
        {{- if .validate }}
        - name: configuration
          secret:
            secretName: {{ $root.Release.Name }}-configuration
            items: [{key: {{ sha256sum $root.Values.configuration }}.toml, path: cluster.toml}]
        {{- end }}
{{- end }}

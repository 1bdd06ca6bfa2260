{{- $labels := merge (include "holdline.labels" . | fromYaml) .Values.monitoring.labels }}
{{- $monitor := .Values.monitoring.serviceMonitor }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{- include "holdline.selector" . | nindent 6 }}
  endpoints:
    - port: admin
      interval: 15s
      scheme: https
      tlsConfig: {{ toJson $monitor.tlsConfig }}
      authorization:
        credentials: {name: {{ quote $monitor.tokenSecret }}, key: token}
      # The rules and dashboards need the labels job and cluster. A pod's name, unlike its address, is stable.
      relabelings:
        - {targetLabel: job, replacement: holdline}
        - {targetLabel: cluster, replacement: {{ quote .Release.Name }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson $labels }}
# rules.yml is a symbolic link to deploy/prometheus/rules.yml. `helm package` copies its contents.
spec: {{- .Files.Get "rules.yml" | nindent 2 }}
{{- end }}

apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "holdline.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes need each other's addresses to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "holdline.selector" . | nindent 4 }}
  ports: [{name: admin, port: 8060, protocol: TCP}]
{{- if eq .Values.sip.mode "loadBalancer" }}
{{- $balancer := .Values.sip.loadBalancer }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-sip
  labels: {{- include "holdline.labels" . | nindent 4 }}
  annotations: {{ toJson $balancer.annotations }}
spec:
  type: LoadBalancer
  loadBalancerIP: {{ $balancer.address }}
  loadBalancerSourceRanges: {{ toJson $balancer.sourceRanges }}
  # Trunks, rate limits and bans depend on the peer's source address.
  externalTrafficPolicy: Local
  selector: {{- include "holdline.selector" . | nindent 4 }}
  ports:
    {{- range .Values.sip.listeners }}
    - {name: {{ .transport }}-{{ .port }}, port: {{ .port }}, protocol: {{ eq .transport "udp" | ternary "UDP" "TCP" }}}
    {{- end }}
{{- end }}
{{- if .Values.customerAPI.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-customer-api
  labels: {{- include "holdline.labels" . | nindent 4 }}
spec:
  type: {{ .Values.customerAPI.serviceType }}
  {{- if ne .Values.customerAPI.serviceType "ClusterIP" }}
  # Quotas depend on the client's source address.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{- include "holdline.selector" . | nindent 4 }}
  ports: [{name: https, port: 443, targetPort: customer-api, protocol: TCP}]
{{- end }}

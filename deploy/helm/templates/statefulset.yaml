{{- $name := .Release.Name }}
{{- $sip := .Values.sip }}
{{- $api := .Values.customerAPI }}
{{- $apiSecret := and $api.enabled $api.tlsSecret }}
{{- $hasVirtualIP := eq $sip.mode "virtualIP" }}
{{- $isBehindNAT := and (eq $sip.mode "host") (not (empty $sip.host.publicAddresses)) }}
{{- $nodeFile := $hasVirtualIP | ternary "$(POD_NAME)" ($isBehindNAT | ternary "$(POD_IP)" "") }}
{{- $delay := eq $sip.mode "loadBalancer" | ternary $sip.loadBalancer.deregistrationSeconds 0 | int -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "holdline.labels" . | nindent 4 }}
  annotations:
    # `kubectl scale` changes spec.replicas, but not the members.
    holdline/members: {{ quote .Values.replicas }}
    holdline/pod-values: {{ include "holdline.podValues" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}
  # No pod is ready without a quorum, so none may wait for another to be ready.
  podManagementPolicy: Parallel
  # With whenScaled: Delete, `kubectl scale --replicas=0` would delete all data.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "holdline.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "holdline.selector" . | nindent 8 }}
      {{- $annotations := deepCopy .Values.podAnnotations }}
      {{- if $hasVirtualIP }}
      {{- $_ := set $annotations "holdline/node-files" (list $sip.listeners $sip.virtualIP.addresses | toJson | sha256sum) }}
      {{- else if $isBehindNAT }}
      {{- $_ := set $annotations "holdline/node-files" (list $sip.listeners $sip.host.publicAddresses | toJson | sha256sum) }}
      {{- end }}
      annotations: {{ toJson $annotations }}
    spec:
      {{- include "holdline.pod" . | nindent 6 }}
      {{- if has $sip.mode (list "host" "virtualIP") }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      # On SIGTERM, a node waits up to 120 s for streams, and drains for up to 35 s.
      terminationGracePeriodSeconds: {{ add 165 $delay }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if eq .Values.zoneSpread "required" }}
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchLabels: {{- include "holdline.selector" . | nindent 14 }}
      {{- $sameHost := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "holdline.selector" . | fromYaml)) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.hostSpread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $sameHost }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $sameHost }}}]
          {{- end }}
      containers:
        - name: holdline
          {{- include "holdline.container" (list . (include "holdline.user" .)) | nindent 10 }}
          args: [node{{ with $nodeFile }}, "--config=/etc/holdline/nodes/{{ . }}.toml"{{ end }}]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # The root of the volume belongs to root, and may contain lost+found.
            - {name: HOLDLINE_NODE_DATA_DIR, value: /var/lib/holdline/data}
            - {name: HOLDLINE_CLUSTER_NAME, value: {{ quote $name }}}
            - {name: HOLDLINE_CLUSTER_KEY_FILE, value: /run/keys/cluster.key}
            # The first three pods found the cluster, and all others join it. Scaling therefore restarts no pod.
            - name: HOLDLINE_CLUSTER_MEMBERS
              value: '[{{ range until 3 }}{id={{ add1 . }},rpc="{{ $name }}-{{ . }}.{{ $name }}:7060"},{{ end }}]'
            - {name: HOLDLINE_CLUSTER_ADVERTISE, value: "$(POD_NAME).{{ $name }}:7060"}
            - {name: HOLDLINE_CLUSTER_INITIAL_CONFIG, value: /etc/holdline/cluster/initial.toml}
            - {name: HOLDLINE_ADMIN_LISTEN, value: "0.0.0.0:8060"}
            - {name: HOLDLINE_ADMIN_TOKEN_FILE, value: /run/keys/admin.token}
            {{- if $hasVirtualIP }}
            - {name: HOLDLINE_SIP_VIRTUAL_IP_NETLINK_INTERFACE, value: {{ quote $sip.virtualIP.interface }}}
            {{- else }}
            - {name: HOLDLINE_SIP_ADDRESS_SCOPE, value: node}
            {{- end }}
            {{- if not $nodeFile }}
            - name: HOLDLINE_SIP_LISTENER
              value: {{ include "holdline.listeners" (list $sip "$(POD_IP)" "") | squote }}
            {{- end }}
            {{- if eq $sip.mode "loadBalancer" }}
            # A Service cannot publish a range of ports.
            - {name: HOLDLINE_MEDIA_PORTS, value: none}
            {{- end }}
            {{- if $sip.tlsSecret }}
            - {name: HOLDLINE_SIP_TLS_CERTIFICATE, value: /run/tls/tls.crt}
            - {name: HOLDLINE_SIP_TLS_KEY, value: /run/tls/tls.key}
            - {name: HOLDLINE_SIP_TLS_CA, value: /etc/ssl/certs/ca-certificates.crt}
            {{- end }}
            {{- if $api.enabled }}
            - {name: HOLDLINE_CUSTOMER_API_LISTEN, value: "0.0.0.0:{{ $api.port }}"}
            {{- end }}
            {{- if $apiSecret }}
            - {name: HOLDLINE_CUSTOMER_API_TLS_CERTIFICATE, value: /run/customer-api/tls.crt}
            - {name: HOLDLINE_CUSTOMER_API_TLS_KEY, value: /run/customer-api/tls.key}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            {{- range $sip.listeners }}
            - {name: {{ .transport }}-{{ .port }}, containerPort: {{ .port }}, protocol: {{ eq .transport "udp" | ternary "UDP" "TCP" }}}
            {{- end }}
            - {name: rpc, containerPort: 7060, protocol: TCP}
            - {name: gossip, containerPort: 7060, protocol: UDP}
            - {name: admin, containerPort: 8060, protocol: TCP}
            {{- if $api.enabled }}
            - {name: customer-api, containerPort: {{ $api.port }}, protocol: TCP}
            {{- end }}
          # A node that joins opens its admin port only after it has been admitted.
          startupProbe: {httpGet: {path: /livez, port: admin}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /livez, port: admin}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3}
          readinessProbe: {httpGet: {path: "/readyz{{ if .Values.storage.waitForCdrs }}?cdrs{{ end }}", port: admin}, periodSeconds: 1, timeoutSeconds: 2, failureThreshold: 2}
          {{- if $delay }}
          lifecycle: {preStop: {sleep: {seconds: {{ $delay }}}}}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdline}
            - {name: keys, mountPath: /run/keys}
            - {name: configuration, mountPath: /etc/holdline/cluster}
            {{- if $nodeFile }}
            - {name: nodes, mountPath: /etc/holdline/nodes}
            {{- end }}
            {{- if $sip.tlsSecret }}
            - {name: tls, mountPath: /run/tls}
            {{- end }}
            {{- if $apiSecret }}
            - {name: customer-api, mountPath: /run/customer-api}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {{ include "holdline.keysVolume" . | indent 10 | trim }}
        - {name: configuration, secret: {secretName: {{ $name }}-configuration, defaultMode: 288}}
        {{- if $nodeFile }}
        - {name: nodes, configMap: {name: {{ $name }}-nodes}}
        {{- end }}
        {{- with $sip.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- with $apiSecret }}
        - {name: customer-api, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ quote .Values.storage.size }}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "holdline.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.maxUnavailable }}
  selector:
    matchLabels: {{- include "holdline.selector" . | nindent 6 }}

{{- define "raftkv.nodePod" -}}
{{- $name := include "raftkv.name" . -}}
{{ include "raftkv.pod" (list . (include "raftkv.nodeSelector" .) .Values .Values) }}
  topologySpreadConstraints:
    {{- with .Values.topologySpreadConstraints }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      # DoNotSchedule would keep a pod from the machine of its volume as soon as another machine has fewer pods.
      whenUnsatisfiable: ScheduleAnyway
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {{- include "raftkv.nodeSelector" . | nindent 10 }}
    {{- end }}
  containers:
    - name: raftkv
      {{- include "raftkv.container" . | nindent 6 }}
      {{- if .Values.settings }}
      args: {{ include "raftkv.settings" . }}
      {{- end }}
      env:
        - {name: RAFTKV_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: RAFTKV_ADVERTISE, value: "$(RAFTKV_ID).{{ include "raftkv.domain" . }}:7001"}
        - {name: RAFTKV_PEERS, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: peers}}}
        - {name: RAFTKV_PROBES, value: "[::]:9090"}
        # The top directory of the volume belongs to root.
        - {name: RAFTKV_DATA_DIR, value: /var/lib/raftkv/node}
        - {name: RAFTKV_ACCESS, value: /config/access}
        - {name: RAFTKV_TLS_CA, value: /tls/ca.crt}
        - {name: RAFTKV_TLS_CERT, value: /tls/tls.crt}
        - {name: RAFTKV_TLS_KEY, value: /tls/tls.key}
        - {name: RAFTKV_TLS_CLIENT_CERTIFICATES, value: optional}
        {{- if not .Values.tls.existingSecret }}
        - {name: RAFTKV_TLS_NODE_NAMES, value: {{ include "raftkv.commonName" . }}}
        {{- end }}
        - {name: KVCTL_ENDPOINTS, value: $(RAFTKV_ADVERTISE)}
        {{- include "raftkv.kvctlCertificate" . | nindent 8 }}
      ports:
        - {name: native, containerPort: 7001}
        - {name: https, containerPort: 8080}
        - {name: probes, containerPort: 9090}
      startupProbe: {httpGet: {path: /healthz, port: probes}, failureThreshold: 300, periodSeconds: 2, timeoutSeconds: 5}
      livenessProbe: {httpGet: {path: /healthz, port: probes}, timeoutSeconds: 5}
      readinessProbe: {httpGet: {path: /readyz, port: probes}, periodSeconds: 2, timeoutSeconds: 2}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/raftkv}
        - {name: tls, mountPath: /tls}
        - {name: config, mountPath: /config}
  volumes:
    - {{ include "raftkv.tlsVolume" . }}
    - {name: config, configMap: {name: {{ $name }}}}
{{- end }}

{{- define "raftkv.isOnDelete" -}}
{{ if eq (toString .Values.updateStrategy) "OnDelete" }}true{{ end }}
{{- end }}

{{/* Kubernetes replaces the pods when this value changes, unless the strategy is OnDelete. */}}
{{- define "raftkv.podsVersion" -}}
{{ list (include "raftkv.nodePod" . | fromYaml) (include "raftkv.isOnDelete" .) | toJson | sha256sum | trunc 16 }}
{{- end }}

{{- $name := include "raftkv.name" . }}
{{- $domain := include "raftkv.domain" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
data:
  # A node with an empty volume creates a cluster only if all of these nodes are empty. Each start of a container reads
  # the current list, so a change of `replicas` restarts no pod.
  peers: >-
    {{- range include "raftkv.pods" . | splitList " " }}
    {{ . }}={{ . }}.{{ $domain }}:7001,
    {{- end }}
  # This file keeps clients out until authentication is enabled.
  access: |
    root admin
  {{- include "raftkv.conditions" . | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "raftkv.nodeSelector" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations: {raftkv/pods-version: {{ include "raftkv.podsVersion" . | quote }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # The first pod cannot become ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  {{- if include "raftkv.isOnDelete" . }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else if include "raftkv.isConnected" . }}
  # Helm can only remove a default that it has set itself. Other tools would report a drift where Kubernetes drops the field.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0, maxUnavailable: 1}}
  {{- else }}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  selector:
    matchLabels: {{- include "raftkv.nodeSelector" . | nindent 6 }}
  template: {{- include "raftkv.nodePod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {{- include "raftkv.claim" . | nindent 8 }}

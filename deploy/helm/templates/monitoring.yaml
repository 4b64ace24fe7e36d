{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "raftkv.name" . }}
{{- $labels := include "raftkv.labels" . | fromYaml | merge (deepCopy (.Values.serviceMonitor.labels | default dict)) | toJson }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {{- include "raftkv.nodeSelector" . | nindent 6 }}
  endpoints:
    - port: probes
      interval: 15s
      relabelings:
        # The alerts need one job for each cluster, with a name that begins with raftkv.
        - {action: replace, targetLabel: job, replacement: raftkv/{{ .Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        {{- if or .Values.archive.url .Values.archive.existingClaim }}
        - {action: replace, targetLabel: backup, replacement: archive}
      # Only the series `up` keeps that label.
      metricRelabelings: [{action: labeldrop, regex: backup}]
        {{- end }}
{{- if .Values.serviceMonitor.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec: {{- .Files.Get "alerts.yml" | nindent 2 }}
{{- end }}
{{- end }}

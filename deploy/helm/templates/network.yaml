{{- define "raftkv.ingress" -}}
- ports: [{port: 7001}, {port: 8080}]
  from:
    - podSelector:
        matchLabels: {{- include "raftkv.selector" . | nindent 10 }}
    - podSelector:
        matchLabels: { {{- include "raftkv.name" . }}-client: "true"}
    {{- range .Values.networkPolicy.clients }}
    - {{ toJson . }}
    {{- end }}
{{- with .Values.networkPolicy.monitoring }}
- ports: [{port: 9090}]
  from: {{ toJson . }}
{{- end }}
{{- end }}

{{- $name := include "raftkv.name" . }}
# The addresses of the nodes, which must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "raftkv.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "raftkv.nodeSelector" . | nindent 4 }}
  ports: [{name: native, port: 7001}, {name: https, port: 8080}, {name: probes, port: 9090}]
---
# The nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels: {{- include "raftkv.labels" . | nindent 4 }}
spec:
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector: {{- include "raftkv.nodeSelector" . | nindent 4 }}
  ports: [{name: native, port: 7001}, {name: https, port: 8080}]
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "raftkv.nodeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress: {{- include "raftkv.ingress" . | nindent 4 }}
{{- end }}

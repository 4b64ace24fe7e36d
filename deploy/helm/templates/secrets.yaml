{{- /*
The chart creates these Secrets if they are absent, and never changes them. They are hooks, because a rollback would
write the content of an ordinary resource back. Like the volumes, they outlast `helm uninstall`.
*/}}
{{- define "raftkv.secretAnnotations" -}}
helm.sh/resource-policy: keep
{{- /* Other tools would replace a hook at each sync. */}}
{{- if include "raftkv.isConnected" . }}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-delete-policy: never
{{- end }}
{{- end }}

{{- $passwords := list (include "raftkv.rootSecret" .) (include "raftkv.archiverSecret" .) }}
{{- range $name := without $passwords .Values.auth.existingSecret .Values.auth.archiverSecret | compact }}
{{- if not (lookup "v1" "Secret" $.Release.Namespace $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" $ | nindent 4 }}
  annotations: {{- include "raftkv.secretAnnotations" $ | nindent 4 }}
data:
  password: {{ randAlphaNum 32 | b64enc }}
{{- end }}
{{- end }}
{{- $name := include "raftkv.tlsSecret" . }}
{{- $hosts := include "raftkv.hosts" . | splitList " " | compact }}
{{- if .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "raftkv.name" . }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}
  issuerRef: {{ toJson .Values.tls.certManager.issuerRef }}
  commonName: {{ include "raftkv.commonName" . }}
  dnsNames: {{ toJson $hosts }}
  ipAddresses: [127.0.0.1]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
{{- else if not (or .Values.tls.existingSecret (lookup "v1" "Secret" .Release.Namespace $name)) }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations: {{- include "raftkv.secretAnnotations" . | nindent 4 }}
data:
  {{- $authority := genCAWithKey "raftkv authority" 3650 (genPrivateKey "ecdsa") }}
  {{- $node := genSignedCertWithKey (include "raftkv.commonName" .) (list "127.0.0.1") $hosts 3650 $authority (genPrivateKey "ecdsa") }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $node.Cert }}
  tls.key: {{ b64enc $node.Key }}
{{- end }}

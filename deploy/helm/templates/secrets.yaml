{{- /* An upgrade keeps the content of these Secrets. Like the volumes, they outlast `helm uninstall`. */}}
{{- $passwords := list (include "raftkv.rootSecret" .) (include "raftkv.archiverSecret" .) }}
{{- range $name := without $passwords .Values.auth.existingSecret .Values.auth.archiverSecret | compact }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  password: {{ lookup "v1" "Secret" $.Release.Namespace $name | dig "data" "password" (randAlphaNum 32 | b64enc) }}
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
{{- else if not .Values.tls.existingSecret }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace $name).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $authority := genCAWithKey "raftkv authority" 3650 (genPrivateKey "ecdsa") }}
  {{- $node := genSignedCertWithKey (include "raftkv.commonName" .) (list "127.0.0.1") $hosts 3650 $authority (genPrivateKey "ecdsa") }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $node.Cert }}
  tls.key: {{ b64enc $node.Key }}
  {{- end }}
{{- end }}

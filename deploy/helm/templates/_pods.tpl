{{/* The fields that all pods share. */}}
{{- define "raftkv.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "raftkv.container" -}}
image: {{ .Values.image.repository }}:{{ include "raftkv.text" (.Values.image.tag | default .Chart.AppVersion) }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "raftkv.jobContainer" -}}
{{ include "raftkv.container" . }}
resources:
  requests: {cpu: 10m, memory: 64Mi}
{{- end }}

{{/* A string, or a number without an exponent. */}}
{{- define "raftkv.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{- define "raftkv.settings" -}}
{{- $flags := list }}
{{- range $name, $value := .Values.settings }}
{{- $flags = append $flags (print "--" $name "=" (include "raftkv.text" $value)) }}
{{- end }}
{{- toJson $flags }}
{{- end }}

{{- define "raftkv.tlsVolume" -}}
{name: tls, secret: {secretName: {{ include "raftkv.tlsSecret" . | quote }}, defaultMode: 0440}}
{{- end }}

{{/* With the certificate of the nodes, kvctl is an administrator, whatever the passwords are. */}}
{{- define "raftkv.kvctlCertificate" -}}
- {name: KVCTL_TLS_CA, value: /tls/ca.crt}
- {name: KVCTL_TLS_CERT, value: /tls/tls.crt}
- {name: KVCTL_TLS_KEY, value: /tls/tls.key}
{{- end }}

{{/* The variables of a Job. It also asks nodes that are not ready, so that it can print their reasons. */}}
{{- define "raftkv.kvctlVariables" -}}
{{- $address := printf ".%s:7001" (include "raftkv.domain" .) -}}
- {name: KVCTL_ENDPOINTS, value: "{{ include "raftkv.pods" . | replace " " (print $address ",") }}{{ $address }}"}
{{ include "raftkv.kvctlCertificate" . }}
{{- end }}

{{/* The next three templates take the values `archive` or `restore`. A bucket's Secret is also mounted, for AWS_CA_BUNDLE. */}}
{{- define "raftkv.archiveUrl" -}}
{{ .url | default "/archive/raftkv" | quote }}
{{- end }}

{{- define "raftkv.archiveVolume" -}}
{{- if .existingClaim -}}
{name: archive, persistentVolumeClaim: {claimName: {{ quote .existingClaim }}}}
{{- else if .existingSecret -}}
{name: archive, secret: {secretName: {{ quote .existingSecret }}, defaultMode: 0440}}
{{- else -}}
{name: archive, emptyDir: {}}
{{- end }}
{{- end }}

{{- define "raftkv.archiveVariables" -}}
[{{ with .existingSecret }}{secretRef: {name: {{ quote . }}}}{{ end }}]
{{- end }}

{{/* The volume of a node. */}}
{{- define "raftkv.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

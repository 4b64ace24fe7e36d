{{/*
The start of each pod template, up to the shared fields of `spec`. It takes a list: the context, the labels of the chart,
the values with podLabels and podAnnotations, and the values with the placement. `jobs` is absent after --reuse-values
from a chart that lacked it.
*/}}
{{- define "raftkv.pod" -}}
{{- $values := (index . 0).Values }}{{ $own := index . 2 | default dict }}{{ $place := index . 3 | default dict -}}
metadata:
  labels: {{ index . 1 | fromYaml | merge (deepCopy ($own.podLabels | default dict)) | toJson }}
  {{- with $own.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{ toJson $values.podSecurityContext }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
  {{- with get $place $field | default (get $values $field) }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- with $place.affinity }}
  affinity: {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "raftkv.jobPod" -}}
{{ include "raftkv.pod" (list . (include "raftkv.selector" .) .Values.jobs .Values.jobs) }}
  {{- /* As process 1, kvctl ignores SIGTERM, and would go on with an outdated list of members. */}}
  terminationGracePeriodSeconds: 1
{{- end }}

{{- define "raftkv.image" -}}
{{ .Values.image.repository }}:{{ include "raftkv.text" (.Values.image.tag | default .Chart.AppVersion) }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "raftkv.container" -}}
image: {{ include "raftkv.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A quota that requires limits of the nodes also requires them of the Jobs. */}}
{{- define "raftkv.jobContainer" -}}
{{ include "raftkv.container" . }}
{{- with (.Values.jobs).resources }}
resources: {{ toJson . }}
{{- else }}
resources:
  requests: {cpu: 10m, memory: 64Mi}
  limits: {{ pick ((.Values.resources).limits | default dict) "cpu" "memory" "ephemeral-storage" | toJson }}
{{- end }}
{{- end }}

{{/* A string, or a number without an exponent. */}}
{{- define "raftkv.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{- define "raftkv.settings" -}}
{{- $flags := list }}
{{- range $name, $value := .Values.settings }}
{{- /* YAML reads on and off as booleans. */}}
{{- if kindIs "bool" $value }}{{ $value = ternary "on" "off" $value }}{{ end }}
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

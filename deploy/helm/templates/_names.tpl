{{- define "raftkv.name" -}}
{{ contains "raftkv" .Release.Name | ternary .Release.Name (print .Release.Name "-raftkv") }}
{{- end }}

{{/* Each pod has the host name POD.DOMAIN. */}}
{{- define "raftkv.domain" -}}
{{ include "raftkv.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The names of the pods, separated by spaces. */}}
{{- define "raftkv.pods" -}}
{{ range $number := until (int .Values.replicas) }}{{ if $number }} {{ end }}{{ include "raftkv.name" $ }}-{{ $number }}{{ end }}
{{- end }}

{{- define "raftkv.clientHost" -}}
{{ include "raftkv.name" . }}-client.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The host names in the certificate of the nodes, separated by spaces. */}}
{{- define "raftkv.hosts" -}}
{{- $client := print (include "raftkv.name" .) "-client" }}
{{- range list (print "*." (include "raftkv.domain" .)) (include "raftkv.domain" .) (include "raftkv.clientHost" .) }}
{{- . }} {{ . }}.{{ $.Values.clusterDomain }} {{ end }}
{{- $client }}.{{ .Release.Namespace }} {{ $client }} localhost
{{- end }}

{{/* The common name in that certificate. Other certificates of the same issuer are not those of nodes. */}}
{{- define "raftkv.commonName" -}}
{{ include "raftkv.domain" . | trunc 64 }}
{{- end }}

{{/* Each namespace has this service account. */}}
{{- define "raftkv.seesNamespace" -}}
{{ if lookup "v1" "ServiceAccount" .Release.Namespace "default" }}true{{ end }}
{{- end }}

{{/* Empty in `helm template`. The second look-up is for `helm install --create-namespace`. */}}
{{- define "raftkv.isConnected" -}}
{{ if include "raftkv.seesNamespace" . }}true{{ else if lookup "v1" "Namespace" "" "default" }}true{{ end }}
{{- end }}

{{/* The number of pods before this command, or 0. The StatefulSet is absent while its volumes are enlarged. */}}
{{- define "raftkv.formerReplicas" -}}
{{- $name := include "raftkv.name" . }}
{{- $peers := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "peers" "" }}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | max (len (regexFindAll "=" $peers -1)) }}
{{- end }}

{{/* An install, or the upgrade that repeats an install whose hooks have failed. */}}
{{- define "raftkv.isFirstStart" -}}
{{ if or .Release.IsInstall (and (include "raftkv.isConnected" .) (eq (include "raftkv.formerReplicas" .) "0")) }}true{{ end }}
{{- end }}

{{- define "raftkv.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "raftkv.name" .) (empty .Values.tls.certManager.issuerRef | ternary "-tls" "-issued")) }}
{{- end }}

{{- define "raftkv.rootSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "raftkv.name" .) "-root") }}
{{- end }}

{{/* The Secret with the password of the archiver. Empty without an archive. */}}
{{- define "raftkv.archiverSecret" -}}
{{- if or .Values.archive.url .Values.archive.existingClaim -}}
{{ .Values.auth.archiverSecret | default (print (include "raftkv.name" .) "-archiver") }}
{{- end }}
{{- end }}

{{- define "raftkv.selector" -}}
app.kubernetes.io/name: raftkv
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "raftkv.nodeSelector" -}}
{{ include "raftkv.selector" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "raftkv.labels" -}}
{{ include "raftkv.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ print .Chart.Name "-" .Chart.Version | replace "+" "_" }}
{{- end }}

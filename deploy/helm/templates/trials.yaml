{{- /* The first hooks. They fail before anything has changed if Kubernetes or the server refuses the new resources. */}}
{{- define "raftkv.trialAnnotations" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: "-2"
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- $name := include "raftkv.name" . }}
{{- $annotations := include "raftkv.trialAnnotations" . }}
{{- $pods := dict "nodes" (include "raftkv.nodePod" .) }}
{{- if or .Values.archive.url .Values.archive.existingClaim }}
{{- $_ := set $pods "archiver" (include "raftkv.archiverPod" .) }}
{{- end }}
{{- range $kind, $text := $pods }}
{{- $pod := fromYaml $text }}
{{- $_ := set $pod.spec "restartPolicy" "Never" }}
{{- $_ := append $pod.spec.volumes (dict "name" "data" "emptyDir" dict) | set $pod.spec "volumes" }}
---
# This Job starts no pod. Kubernetes only validates its template.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-valid-{{ $kind }}
  labels: {{- include "raftkv.labels" $ | nindent 4 }}
  annotations: {{- $annotations | nindent 4 }}
spec:
  completions: 0
  template: {{ toJson $pod }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# This policy selects no pod.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-valid-policy
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations: {{- $annotations | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "raftkv.selector" . | nindent 6 }}
      app.kubernetes.io/component: none
  ingress: {{- include "raftkv.ingress" . | nindent 4 }}
{{- end }}
---
# The image must start, and only the server knows its flags.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-settings
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- if .Values.printHookLogs }}
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
spec:
  backoffLimit: 0
  # Kubernetes would try to pull an absent image for ever, and not each tool has a time limit.
  activeDeadlineSeconds: 600
  template:
    {{- include "raftkv.jobPod" . | nindent 4 }}
      restartPolicy: Never
      containers:
        {{- with .Values.archive.encryptTo }}
        # kvctl checks the keys before it prints the help.
        - name: public-keys
          {{- include "raftkv.jobContainer" $ | nindent 10 }}
          command: [kvctl, archive, run, {{ range . }}--encrypt-to={{ . }}, {{ end }}-h]
        {{- end }}
        - name: check
          {{- include "raftkv.jobContainer" . | nindent 10 }}
          command: [raftkv, config, --check]
          # This check opens no port. It lacks the TLS of the nodes, without which their addresses would be refused.
          env: [{name: RAFTKV_TRUSTED_NETWORK, value: "true"}]
          {{- /* The flags of TLS need the certificate, which may not exist yet. */}}
          {{- $flags := list }}
          {{- range include "raftkv.settings" . | fromJsonArray }}
          {{- if not (regexMatch "^--tls-(crl|node-names|certificate-users|min-version|cipher-suites)=" .) }}{{ $flags = append $flags . }}{{ end }}
          {{- end }}
          args: {{ toJson $flags }}

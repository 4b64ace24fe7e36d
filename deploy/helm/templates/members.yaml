{{- /*
Three Jobs make the voters follow `replicas`. Each of them can be repeated.

  prepare  before the change: removes the surplus members while their pods still run. It is in prepare.yaml
  setup    with the change: admits the new nodes and enables authentication. It is no hook, because `helm --wait` runs
           hooks only after all pods are ready, and a new pod is ready only after its admission
  finish   after the change: the same commands as a hook, so that Helm ends when they have succeeded
*/}}
{{- $name := include "raftkv.name" . }}

{{- define "raftkv.setupJob" -}}
backoffLimit: 6
template:
  {{- include "raftkv.jobPod" . | nindent 2 }}
    restartPolicy: OnFailure
    initContainers:
      - name: members
        {{- include "raftkv.jobContainer" . | nindent 8 }}
        command: [kvctl, member, set, --wait=1h]
        args: {{ include "raftkv.pods" . | splitList " " | toJson }}
        env: {{- include "raftkv.kvctlVariables" . | nindent 10 }}
        volumeMounts: [{name: tls, mountPath: /tls}]
      {{- if include "raftkv.archiverSecret" . }}
      - name: archiver
        {{- include "raftkv.jobContainer" . | nindent 8 }}
        command: [kvctl, auth, setup, --timeout=30s, --backup-user=raftkv-archiver, --new-password-file=/archiver/password]
        env: {{- include "raftkv.kvctlVariables" . | nindent 10 }}
        volumeMounts: [{name: tls, mountPath: /tls}, {name: archiver, mountPath: /archiver}]
      {{- end }}
    containers:
      - name: auth
        {{- include "raftkv.jobContainer" . | nindent 8 }}
        command: [kvctl, auth, setup, --timeout=30s, --new-password-file=/root-password/password]
        env: {{- include "raftkv.kvctlVariables" . | nindent 10 }}
        volumeMounts: [{name: tls, mountPath: /tls}, {name: root, mountPath: /root-password}]
    volumes:
      - {{ include "raftkv.tlsVolume" . }}
      - {name: root, secret: {secretName: {{ include "raftkv.rootSecret" . | quote }}, defaultMode: 0440}}
      {{- with include "raftkv.archiverSecret" . }}
      - {name: archiver, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
      {{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so its name follows its content.
  name: {{ $name }}-setup-{{ include "raftkv.setupJob" . | sha256sum | trunc 8 }}
  labels: {{- include "raftkv.labels" . | nindent 4 }}
spec: {{- include "raftkv.setupJob" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-finish
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- if .Values.printHookLogs }}
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
spec: {{- include "raftkv.setupJob" . | nindent 2 }}

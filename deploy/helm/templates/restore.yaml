{{- /* Fills the volume of the first node before its pod exists. No later start of a pod reads the archive. */}}
{{- $restore := .Values.restore }}
{{- if and (include "raftkv.isFirstStart" .) (or $restore.url $restore.existingClaim) }}
{{- $name := include "raftkv.name" . }}
{{- range untilStep 1 9 1 }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}
{{- fail (printf "a restore needs empty volumes, but the claim data-%s-%d exists: delete the claims of the old cluster, or choose another release name" $name .) }}
{{- end }}
{{- end }}
{{- /* The claim may be left from a failed restore. `raftkv restore` refuses it if it has data. */}}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  labels: {{- include "raftkv.nodeSelector" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    # The default policy would delete an existing claim.
    helm.sh/hook-delete-policy: never
spec: {{- include "raftkv.claim" . | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- if .Values.printHookLogs }}
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
spec:
  backoffLimit: 0
  template:
    {{- /* The place of this pod decides that of the first volume, so it is placed like a node. */}}
    {{- include "raftkv.pod" (list . (include "raftkv.selector" .) .Values.jobs .Values) | nindent 4 }}
      {{- with $restore.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      restartPolicy: Never
      initContainers:
        - name: extract
          {{- include "raftkv.jobContainer" . | nindent 10 }}
          command: [kvctl, archive, extract, {{ include "raftkv.archiveUrl" $restore }}, /extract/state{{ if $restore.keySecret }}, --key-file=/key/key{{ end }}{{ if $restore.keepAccess }}, --keep-access{{ end }}]
          {{- with $restore.at }}
          args: [--at, {{ quote . }}]
          {{- end }}
          {{- with $restore.revision }}
          args: [--revision, {{ int64 . | quote }}]
          {{- end }}
          envFrom: {{ include "raftkv.archiveVariables" $restore }}
          volumeMounts:
            - {name: archive, mountPath: /archive, readOnly: true}
            - {name: extract, mountPath: /extract}
            {{- if $restore.keySecret }}
            - {name: key, mountPath: /key, readOnly: true}
            {{- end }}
      containers:
        - name: restore
          {{- include "raftkv.container" . | nindent 10 }}
          command: [raftkv, restore, /extract/state, --id={{ $name }}-0, --data-dir=/var/lib/raftkv/node]
          resources: {{ toJson .Values.resources }}
          volumeMounts: [{name: extract, mountPath: /extract}, {name: data, mountPath: /var/lib/raftkv}]
      volumes:
        - {{ include "raftkv.archiveVolume" $restore }}
        - {name: extract, emptyDir: {}}
        {{- with $restore.keySecret }}
        - {name: key, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-0}}
{{- end }}

{{- /*
The Job that runs before pods stop. If the pods change, all nodes but the highest must serve, for the reason given in
changes.yaml. Then it removes the surplus members.

A rollback and the tools that apply `helm template` run this Job as it was rendered, without a look at the cluster. So
each step learns from the ConfigMap of the running nodes whether it is needed. The image has no shell, so a condition is a
flag of kvctl: `--version` ends the step with success, and a flag that repeats a default lets it run. A new command of kvctl
cannot replace that: the image may be older than the chart, and a rollback to an earlier chart reads the same keys.
*/}}
{{- define "raftkv.conditions" -}}
# The Job `prepare` of the next change reads these flags.
pods-{{ include "raftkv.podsVersion" . }}: --version
{{- range untilStep 1 10 1 }}
has-pod-{{ . }}: {{ lt . (int $.Values.replicas) | ternary "--output=text" "--version" }}
{{- end }}
{{- end }}

{{- $name := include "raftkv.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $isConnected := not (empty (include "raftkv.isConnected" .)) }}
{{- /* An upgrade that removes no pod must also work without a majority. */}}
{{- $events := "pre-rollback" }}
{{- if or (not $isConnected) (gt (include "raftkv.formerReplicas" . | int) $replicas) }}{{ $events = "pre-rollback,pre-upgrade" }}{{ end }}
# The flags for keys that the ConfigMap of the nodes lacks. Helm runs the Job only if nodes exist, and other tools also
# at their first sync. Argo CD may delete a ConfigMap with hook-succeeded before the Job has read it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-prepare
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation{{ if $isConnected }},hook-succeeded{{ end }}
data:
  IF_PODS_CHANGE: --consistency=linearizable
  IF_POD_EXISTS: {{ $isConnected | ternary "--output=text" "--version" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-prepare
  labels: {{- include "raftkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- if .Values.printHookLogs }}
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
spec:
  backoffLimit: 0
  template:
    {{- include "raftkv.jobPod" . | nindent 4 }}
      restartPolicy: Never
      {{- /* With fewer than three nodes, each restart interrupts the service. */}}
      {{- if and (ge $replicas 3) (not (include "raftkv.isOnDelete" .)) }}
      initContainers:
        {{- range $number, $pod := include "raftkv.pods" . | splitList " " | initial }}
        - name: {{ $pod }}-serves
          {{- include "raftkv.jobContainer" $ | nindent 10 }}
          # With a URL, kvctl asks no other node. The node answers when it has caught up with a majority.
          command: [kvctl, $(IF_PODS_CHANGE), $(IF_POD_EXISTS), --timeout=30s, get, --count-only, --prefix={{ $pod }}]
          envFrom: [{configMapRef: {name: {{ $name }}-prepare}}]
          env:
            - {name: IF_PODS_CHANGE, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: pods-{{ include "raftkv.podsVersion" $ }}, optional: true}}}
            # The highest of the present pods may be absent.
            - {name: IF_POD_EXISTS, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: has-pod-{{ add1 $number }}, optional: true}}}
            - {name: KVCTL_ENDPOINTS, value: "https://{{ $pod }}.{{ include "raftkv.domain" $ }}:8080"}
            {{- include "raftkv.kvctlCertificate" $ | nindent 12 }}
          volumeMounts: [{name: tls, mountPath: /tls}]
        {{- end }}
      {{- end }}
      containers:
        - name: members
          {{- include "raftkv.jobContainer" . | nindent 10 }}
          command: [kvctl, $(IF_POD_EXISTS), member, set, --remove-only, --wait=2m]
          args: {{ include "raftkv.pods" . | splitList " " | toJson }}
          envFrom: [{configMapRef: {name: {{ $name }}-prepare}}]
          env:
            - {name: IF_POD_EXISTS, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: has-pod-{{ $replicas }}, optional: true}}}
            {{- include "raftkv.kvctlVariables" . | nindent 12 }}
          volumeMounts: [{name: tls, mountPath: /tls}]
      volumes:
        # At the first sync the Secret may not exist yet.
        - {name: tls, secret: {secretName: {{ include "raftkv.tlsSecret" . | quote }}, defaultMode: 0440, optional: true}}

{{- define "raftkv.archiverPod" -}}
{{- $archive := .Values.archive }}
{{- /* kvctl reads its password only at its start, so the pod must change with the Secret. */}}
{{- $unknown := empty .Values.auth.archiverSecret | ternary (randAlphaNum 8) "" }}
{{- $version := lookup "v1" "Secret" .Release.Namespace (include "raftkv.archiverSecret" .) | dig "metadata" "resourceVersion" $unknown }}
{{- $own := dict "podAnnotations" (dict "raftkv/password-version" $version) | merge (deepCopy $archive) -}}
{{ include "raftkv.pod" (list . (print (include "raftkv.selector" .) "\napp.kubernetes.io/component: archiver") $own $archive) }}
  {{- with $archive.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  containers:
    - name: archiver
      {{- include "raftkv.container" . | nindent 6 }}
      command: [kvctl, archive, run, {{ include "raftkv.archiveUrl" $archive }}]
      args: [--keep={{ $archive.keep }}, --full-every={{ $archive.fullEvery }}{{ range $archive.encryptTo }}, --encrypt-to={{ . }}{{ end }}]
      env:
        - {name: KVCTL_ENDPOINTS, value: "{{ include "raftkv.clientHost" . }}:7001"}
        - {name: KVCTL_TLS_CA, value: /tls/ca.crt}
        - {name: KVCTL_USER, value: raftkv-archiver}
        - {name: KVCTL_PASSWORD_FILE, value: /login/password}
      envFrom: {{ include "raftkv.archiveVariables" $archive }}
      resources: {{ toJson $archive.resources }}
      volumeMounts: [{name: tls, mountPath: /tls}, {name: login, mountPath: /login}, {name: archive, mountPath: /archive}]
  volumes:
    # The key of the nodes would permit everything.
    - {name: tls, secret: {secretName: {{ include "raftkv.tlsSecret" . | quote }}, items: [{key: ca.crt, path: ca.crt}]}}
    - {name: login, secret: {secretName: {{ include "raftkv.archiverSecret" . | quote }}, defaultMode: 0440}}
    - {{ include "raftkv.archiveVolume" $archive }}
{{- end }}

{{- if or .Values.archive.url .Values.archive.existingClaim }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "raftkv.name" . }}-archiver
  labels: {{- include "raftkv.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "raftkv.selector" . | nindent 6 }}
      app.kubernetes.io/component: archiver
  template: {{- include "raftkv.archiverPod" . | nindent 4 }}
{{- end }}

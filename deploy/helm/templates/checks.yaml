{{- /* The checks that values.schema.json cannot express. */}}
{{- $name := include "raftkv.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" $name) }}
{{- fail (printf "the release name gives the name %s, which must begin with a letter, and have no dot and at most 40 characters" $name) }}
{{- end }}
{{- if and .Values.tls.existingSecret .Values.tls.certManager.issuerRef }}
{{- fail "tls.existingSecret and tls.certManager.issuerRef are both set: remove one" }}
{{- end }}

{{- if eq (include "raftkv.rootSecret" .) (include "raftkv.archiverSecret" .) }}
{{- fail "the archiver would get the password of root: give auth.archiverSecret a Secret of its own" }}
{{- end }}

{{- range $flag, $_ := .Values.settings }}
{{- if regexMatch "^(id|config|listen|http|probes|peers|join|data-dir|advertise.*|access|tls-(cert|key|ca|peer.*|client-certificates))$" $flag }}
{{- fail (printf "settings.%s is decided by the chart: remove it" $flag) }}
{{- end }}
{{- end }}
{{- range $prefix, $own := dict "" .Values "archive." .Values.archive "jobs." .Values.jobs }}
{{- range $label, $_ := ($own).podLabels }}
{{- if hasKey (include "raftkv.nodeSelector" $ | fromYaml) $label }}
{{- fail (printf "%spodLabels has %s, by which the chart selects its pods: remove it" $prefix $label) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* A number from --set is an int64, and is as it was typed. One from a file or from --reuse-values is a float64. */}}
{{- if kindIs "float64" .Values.image.tag }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "template" "spec" "containers" (list dict) | first }}
{{- if ne (toString $running.image) (include "raftkv.image" .) }}
{{- fail (printf "YAML has read image.tag as the number %s, which may differ from its text: put the tag in quotes, or use --set-string" (toJson .Values.image.tag)) }}
{{- end }}
{{- end }}

{{- range $key := list "archive" "restore" }}
{{- with get $.Values $key }}
{{- if and .url .existingClaim }}
{{- fail (printf "%s.url and %s.existingClaim are both set: remove one" $key $key) }}
{{- else if and .url (not .existingSecret) (not .serviceAccountName) }}
{{- fail (printf "%s.url needs credentials: set %[1]s.existingSecret or %[1]s.serviceAccountName" $key) }}
{{- else if and (not .url) (not .existingClaim) (or .existingSecret .serviceAccountName .at .revision .encryptTo .keySecret .keepAccess) }}
{{- fail (printf "%s names no archive: set %[1]s.url or %[1]s.existingClaim" $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The schema would print a secret key in its error. The Job in trials.yaml checks the checksums. */}}
{{- range $index, $key := .Values.archive.encryptTo }}
{{- if not (regexMatch "^age1[a-z0-9]{58,}$" $key) }}
{{- fail (printf "archive.encryptTo takes only public keys age1..., which `age-keygen -y KEY_FILE` prints; entry %d is none" (add1 $index)) }}
{{- else if ne (hasPrefix "age1pq1" $key) (hasPrefix "age1pq1" (first $.Values.archive.encryptTo)) }}
{{- fail "archive.encryptTo has post-quantum keys (age1pq1...) and others: use only one kind" }}
{{- end }}
{{- end }}
{{- if and .Values.restore.at .Values.restore.revision }}
{{- fail "restore.at and restore.revision are both set: remove one" }}
{{- end }}
{{- with .Values.restore.url | default .Values.restore.existingClaim | default "" | trimSuffix "/" }}
{{- if eq . ($.Values.archive.url | default $.Values.archive.existingClaim | default "" | trimSuffix "/") }}
{{- fail (printf "archive and restore both name %s, but a restored cluster needs a new archive" .) }}
{{- end }}
{{- end }}

{{- /* A tool that applies the output of `helm template` would run the restore at each change, and may delete its claim. */}}
{{- if and .Release.IsInstall (or .Values.restore.url .Values.restore.existingClaim) (not (include "raftkv.seesNamespace" .)) }}
{{- fail "a restore needs `helm install` with a connection to Kubernetes, in a namespace that exists" }}
{{- end }}

{{- range $key, $group := dict "serviceMonitor.enabled" (and .Values.serviceMonitor.enabled "monitoring.coreos.com/v1") "tls.certManager" (and .Values.tls.certManager.issuerRef "cert-manager.io/v1") }}
{{- if and $group (not ($.Capabilities.APIVersions.Has $group)) }}
{{- fail (printf "%s needs the API %s: install its operator, or give `helm template` the flag --api-versions" $key $group) }}
{{- end }}
{{- end }}

{{- if include "raftkv.seesNamespace" . }}
{{- $restore := empty (include "raftkv.isFirstStart" .) | ternary dict .Values.restore }}
{{- range list
  (list "tls.existingSecret" "Secret" .Values.tls.existingSecret "tls.crt" "tls.key" "ca.crt")
  (list "auth.existingSecret" "Secret" .Values.auth.existingSecret "password")
  (list "auth.archiverSecret" "Secret" .Values.auth.archiverSecret "password")
  (list "archive.existingSecret" "Secret" .Values.archive.existingSecret)
  (list "archive.existingClaim" "PersistentVolumeClaim" .Values.archive.existingClaim)
  (list "restore.existingSecret" "Secret" $restore.existingSecret)
  (list "restore.keySecret" "Secret" $restore.keySecret "key")
  (list "restore.existingClaim" "PersistentVolumeClaim" $restore.existingClaim)
}}
{{- $value := index . 0 }}{{ $kind := index . 1 }}{{ $object := index . 2 }}
{{- if $object }}
{{- $found := lookup "v1" $kind $.Release.Namespace $object }}
{{- if not $found }}
{{- fail (printf "%s: the namespace %s has no %s %s; create it first" $value $.Release.Namespace $kind $object) }}
{{- end }}
{{- range slice . 3 }}
{{- $data := dig "data" . "" $found | b64dec }}
{{- if not $data }}
{{- fail (printf "%s: the Secret %s lacks the key %s" $value $object .) }}
{{- else if and (eq . "password") (gt (len (trimSuffix "\n" $data)) 72) }}
{{- fail (printf "%s: the password in the Secret %s is longer than 72 bytes" $value $object) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

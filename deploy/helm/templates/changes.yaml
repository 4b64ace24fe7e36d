{{- /* Refuses changes that the present resources do not permit. Without a connection it finds none. */}}
{{- $name := include "raftkv.name" . }}

{{- define "raftkv.bytes" -}}
{{- $units := dict "m" 0.001 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 }}
{{- end }}

{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- with $nodes }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- $size := $claim.resources.requests.storage }}{{ $class := $claim.storageClassName | default "" }}
{{- if or (ne (include "raftkv.bytes" $size) (include "raftkv.bytes" $.Values.storage.size)) (ne $class ($.Values.storage.className | default "")) }}
{{- fail (printf "an upgrade cannot change the volumes: keep storage.size=%s and storage.className=%q, or follow \"Larger volumes\" in docs/operations/kubernetes.md" $size $class) }}
{{- end }}
{{- end }}

{{- with lookup "v1" "Service" .Release.Namespace (print $name "-client") }}
{{- $wanted := $.Values.service.clusterIP | default "" }}
{{- if and (ne $wanted .spec.clusterIP) (or $wanted (eq .spec.clusterIP "None")) }}
{{- fail (printf "an upgrade cannot change the address of a service: keep service.clusterIP=%s, or delete the service %s first" .spec.clusterIP .metadata.name) }}
{{- end }}
{{- end }}

{{- /*
Kubernetes replaces the pods from the highest number down, and waits for each. It does not look at lower ones, so no ready
pod may come before an absent one. Without a majority no pod is ready, and each change is permitted.
*/}}
{{- $version := dig "metadata" "annotations" "raftkv/pods-version" "" $nodes }}
{{- if and (ne $version (include "raftkv.podsVersion" .)) (not (include "raftkv.isOnDelete" .)) }}
{{- $absent := "" }}
{{- range $pod := include "raftkv.pods" . | splitList " " }}
{{- $found := lookup "v1" "Pod" $.Release.Namespace $pod }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $found }}
{{- if and (eq .type "Ready") (eq .status "True") (not $found.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if not $isReady }}
{{- $absent = $pod }}
{{- else if $absent }}
{{- fail (printf "%s is not ready, and this change would also stop %s: wait for it. If it needs the change, follow \"Repairs\" in docs/operations/kubernetes.md" $absent $pod) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty for a public key of age: its form and its Bech32 checksum (BIP 173) are right, and it is not all zeros. */}}
{{- define "raftkv.isPublicKey" -}}
{{- if and (regexMatch "^age1([02-9ac-hj-np-z]{58}|pq1[02-9ac-hj-np-z]{999,})$" .) (not (regexMatch "^age1q{52}" .)) }}
{{- $prefix := regexFind "^.*1" . }}
{{- /* These numbers are the expanded prefixes "age" and "age1pq". */}}
{{- $symbols := eq $prefix "age1" | ternary (list 3 3 3 0 1 7 5) (list 3 3 3 1 3 3 0 1 7 5 17 16 17) }}
{{- range trimPrefix $prefix . | splitList "" }}
{{- $symbols = splitList . "qpzry9x8gf2tvdw0s3jn54khce6mua7l" | first | len | append $symbols }}
{{- end }}
{{- $sum := printf "%030b" 1 }}
{{- range $symbols }}
{{- $top := substr 0 5 $sum | splitList "" | reverse }}
{{- $sum = printf "%s%05b" (substr 5 30 $sum) . }}
{{- range $bit, $generator := list 0x3b6a57b2 0x26508e6d 0x1ea119fa 0x3d4233dd 0x2a1462b3 }}
{{- if eq (index $top $bit) "1" }}{{ $sum = include "raftkv.xor" (list $sum (printf "%030b" $generator)) }}{{ end }}
{{- end }}
{{- end }}
{{- if eq $sum (printf "%030b" 1) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Takes two strings of 30 binary digits. Templates have no operations on bits, so it adds them as decimal numbers. */}}
{{- define "raftkv.xor" -}}
{{- range list 15 -15 }}
{{- add (first $ | trunc . | atoi) (last $ | trunc . | atoi) | printf "%015d" | replace "2" "0" }}
{{- end }}
{{- end }}

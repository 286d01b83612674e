{{/* The bytes in a number, or in a size such as "4Gi" or "10GB". The broker's units are powers of 1,024 too. */}}
{{- define "ciqadamq.bytes" -}}
{{- $text := toString . | trim | upper -}}
{{- if not (regexMatch "^[0-9]+ *([KMGT]I?)?B?$" $text) }}{{ fail (printf "`%v` is not a size, such as \"10GB\"" .) }}{{ end -}}
{{- $units := dict "" 1 "K" 1024 "M" 1048576 "G" 1073741824 "T" 1099511627776 -}}
{{- mul (regexFind "^[0-9]+" $text | atoi) (get $units (regexFind "[KMGT]" $text)) -}}
{{- end }}

{{/* A size such as "4GB" or "4Gi", as Kubernetes writes it. */}}
{{- define "ciqadamq.quantity" -}}
{{- regexFind "^[0-9]+[MGT]" . }}i
{{- end }}

{{/*
The time in which a node must have read its store. Kubernetes would kill a slower node again at every start.
The measured restarts take under 20 s for each GiB of memory, and the volume's part allows for a disk of 100 MB/s.
*/}}
{{- define "ciqadamq.startupSecs" -}}
{{- $memory := include "ciqadamq.bytes" .Values.memory -}}
{{- $volume := include "ciqadamq.bytes" .Values.volume.size -}}
{{- add 120 (div (add (mul 60 $memory) (mul 10 $volume)) 1073741824) -}}
{{- end }}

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

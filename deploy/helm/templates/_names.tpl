{{/* The name of the StatefulSet, and the prefix of all other objects. Kubernetes appends a hash to it in a label. */}}
{{- define "ciqadamq.name" -}}
{{- if not (regexMatch "^[a-z][^.]*$" .Release.Name) -}}
  {{- fail "the release's name must begin with a letter and have no dot, because the services are named after it" -}}
{{- end -}}
{{- $name := contains "ciqadamq" .Release.Name | ternary .Release.Name (print .Release.Name "-ciqadamq") -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The labels of the broker's pods. The manifests' services and budget select every pod with the name `ciqadamq`. */}}
{{- define "ciqadamq.labels" -}}
app.kubernetes.io/name: ciqadamq-node
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ciqadamq.secret" -}}
{{- .Values.existingSecret | default (include "ciqadamq.name" .) -}}
{{- end }}

{{/* The name of the claim template. With --reuse-values, the values of an older chart lack this key. */}}
{{- define "ciqadamq.volumeName" -}}
{{- .Values.volume.name | default "data" -}}
{{- end }}

{{/* A node's claim has this name, a hyphen and the node's id. */}}
{{- define "ciqadamq.claimPrefix" -}}
{{- include "ciqadamq.volumeName" . }}-{{ include "ciqadamq.name" . -}}
{{- end }}

{{/* The ports for clients, by name. */}}
{{- define "ciqadamq.clientPorts" -}}
{{- $mqtt := (include "ciqadamq.config" . | fromToml).mqtt -}}
{{- include "ciqadamq.ports" (dict "mqtt" (dig "tcp_addr" "0.0.0.0:1883" $mqtt) "mqtt-tls" $mqtt.tls_addr
  "websocket" (dig "ws_addr" "0.0.0.0:8083" $mqtt) "websocket-tls" $mqtt.wss_addr) -}}
{{- end }}

{{- define "ciqadamq.amqpPorts" -}}
{{- with (include "ciqadamq.config" . | fromToml).rabbitmq -}}
{{- include "ciqadamq.ports" (dict "amqp" .amqp_addr "amqp-tls" .amqp_tls_addr "management" .management_addr) -}}
{{- end -}}
{{- end }}

{{/* Turns listeners' addresses into ports. It leaves out those that are off, or on the loopback interface. */}}
{{- define "ciqadamq.ports" -}}
{{- range $name, $addr := . }}
{{- if and $addr (not (regexMatch `^(127\.|\[::1\])` (toString $addr))) }}
{{ $name }}: {{ toString $addr | splitList ":" | last | atoi }}
{{- end }}
{{- end }}
{{- end }}

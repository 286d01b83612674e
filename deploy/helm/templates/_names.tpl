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

{{/* The ports for clients, by name. */}}
{{- define "ciqadamq.clientPorts" -}}
mqtt: 1883
websocket: 8083
{{- if .Values.tls.secretName }}
mqtt-tls: 8883
websocket-tls: 8443
{{- end }}
{{- end }}

{{- define "ciqadamq.amqpPorts" -}}
{{- if .Values.amqp.enabled }}
amqp: 5672
{{- if .Values.tls.secretName }}
amqp-tls: 5671
{{- end }}
{{- end }}
{{- end }}

{{/* The name of the StatefulSet, and the prefix of all other objects. Kubernetes appends a hash to it in a label. */}}
{{- define "ciqadamq.name" -}}
{{- $name := contains "ciqadamq" .Release.Name | ternary .Release.Name (print .Release.Name "-ciqadamq") -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The labels of the broker's pods. The jobs' pods must not have them, or the services and the budget would count those. */}}
{{- define "ciqadamq.labels" -}}
app.kubernetes.io/name: ciqadamq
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

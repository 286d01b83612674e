{{/* The parts of a release with a preset. */}}

{{- define "ciqadamq.preset" -}}
name: {{ .Values.preset }}
memory: {{ .Values.memory }}
disk: {{ .Values.volume.size }}
{{- end }}

{{/* Empty if the preset turns the routing plugin off. */}}
{{- define "ciqadamq.hasRoutingPort" -}}
{{- if or (not .Values.preset) (has "rmqtt-cluster-raft" (dig "plugins" "enable" list (fromToml .Values.config))) }}true{{ end -}}
{{- end }}

{{/* Tells `check-config --production` which ports without TLS stay inside the Kubernetes cluster. */}}
{{- define "ciqadamq.declarePrivatePorts" -}}
{{- $production := .config.production | default dict -}}
{{- if and .chart.Values.loadBalancer.enabled .chart.Values.loadBalancer.plainPorts -}}
  {{- $private := list "api.addr" "cluster.grpc_laddr" "rabbitmq.amqp_addr" "rabbitmq.management_addr" -}}
  {{- $_ := set $production "accept" (concat $private ($production.accept | default list) | uniq) -}}
{{- else if not (hasKey $production "tls_at_proxy") -}}
  {{- $_ := set $production "tls_at_proxy" true -}}
{{- end -}}
{{- $_ := set .config "production" $production -}}
{{- end }}

{{/* The keys that the preset needs in the Secret, each with a command that prints a value, as YAML. */}}
{{- define "ciqadamq.presetSecrets" -}}
{{- $own := fromToml .Values.config -}}
{{- $hasUrl := .Values.backendUrl -}}
{{- range .Values.extraEnv }}{{ if eq .name "PRESET_BACKEND_URL" }}{{ $hasUrl = true }}{{ end }}{{ end -}}
{{- /* The value false in `config` removes the token or the group. */ -}}
{{- if and .Values.preset (ne (dig "api" "tokens" "backend" true $own | toString) "false") }}
api-token-backend: openssl rand -hex 32
{{- end }}
{{- if and .Values.preset $hasUrl (ne (dig "http_groups" "backend" true $own | toString) "false") }}
webhook-secret-backend: echo whsec_$(openssl rand -base64 32)
{{- end }}
{{- end }}

{{/* The backend's variables for a pod in this namespace, under the names of the file backend.env of `ciqadamq init`. */}}
{{- define "ciqadamq.backendEnv" -}}
{{- $name := include "ciqadamq.name" . -}}
{{- $secrets := include "ciqadamq.presetSecrets" . | fromYaml -}}
{{- $websocket := (include "ciqadamq.clientPorts" . | fromYaml).websocket -}}
- {name: CIQADAMQ_API_URLS, value: "http://{{ $name }}-api.{{ .Release.Namespace }}:8090"}
{{- if .Values.ingress.enabled }}
- {name: CIQADAMQ_WS_URLS, value: "wss://{{ .Values.ingress.host }}/mqtt"}
{{- else if $websocket }}
- {name: CIQADAMQ_WS_URLS, value: "ws://{{ $name }}.{{ .Release.Namespace }}:{{ $websocket }}"}  # give browsers a public URL
{{- end }}
{{- with .Values.backendUrl }}
- {name: CIQADAMQ_BACKEND_URL, value: {{ trim . | quote }}}
{{- end }}
{{- range $variable, $key := dict "CIQADAMQ_API_TOKEN" "api-token-backend" "CIQADAMQ_WEBHOOK_SECRET" "webhook-secret-backend" }}
{{- if hasKey $secrets $key }}
- {name: {{ $variable }}, valueFrom: {secretKeyRef: {name: {{ include "ciqadamq.secret" $ }}, key: {{ $key }}}}}
{{- end }}
{{- end }}
{{- end }}

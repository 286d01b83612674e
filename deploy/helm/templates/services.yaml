{{- $name := include "ciqadamq.name" . -}}
{{- $clientPorts := include "ciqadamq.clientPorts" . | fromYaml -}}
{{- $amqpPorts := include "ciqadamq.amqpPorts" . | fromYaml -}}
# Publishes the pods' names before they are ready, because they need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ciqadamq.labels" . | nindent 4 }}
  ports:
    - {name: api, port: 8090}
    - {name: grpc, port: 5363}
    {{- if include "ciqadamq.hasRoutingPort" . }}
    - {name: raft, port: 6003}
    {{- end }}
{{- range $suffix, $ports := dict "" $clientPorts "-api" (dict "api" 8090) "-amqp" $amqpPorts }}
{{- if $ports }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}{{ $suffix }}
spec:
  selector: {{- include "ciqadamq.labels" $ | nindent 4 }}
  ports:
    {{- range $port, $number := $ports }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
{{- end }}
{{- end }}
---
# Only the nodes may reach ports 5363 and 6003. The network plugin must enforce policies.
# A port's name opens it only on the pods that declare it, so `raft` stays for pods that predate a preset.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector:
    matchLabels: {{- include "ciqadamq.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range keys $clientPorts | sortAlpha }}
        - {port: {{ . }}}
        {{- end }}
        - {port: api}
    - from:
        - podSelector:
            matchLabels: {{- include "ciqadamq.labels" . | nindent 14 }}
      ports:
        - {port: grpc}
        - {port: raft}
    {{- with $amqpPorts }}
    - from:
        - namespaceSelector: {}
      ports:
        {{- range keys . | sortAlpha }}
        - {port: {{ . }}}
        {{- end }}
    {{- end }}

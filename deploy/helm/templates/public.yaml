{{- $name := include "ciqadamq.name" . -}}
{{- with .Values.loadBalancer }}
{{- if .enabled }}
{{- if not (or $.Values.tls.secretName .plainPorts) }}
  {{- fail "loadBalancer needs tls.secretName, or loadBalancer.plainPorts=true to publish MQTT without encryption" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-public
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  # This preserves the clients' addresses, and skips machines without a ready pod.
  externalTrafficPolicy: Local
  {{- with .sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "ciqadamq.labels" $ | nindent 4 }}
  ports:
    {{- range $port, $number := include "ciqadamq.clientPorts" $ | fromYaml }}
    {{- if or (hasSuffix "-tls" $port) $.Values.loadBalancer.plainPorts }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- with .Values.ingress }}
{{- if .enabled }}
{{- if not (include "ciqadamq.clientPorts" $ | fromYaml).websocket }}
  {{- fail "ingress needs the listener mqtt.ws_addr, which config turns off" }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ required "ingress needs ingress.host" .host | quote }}]
      {{- with .tlsSecretName }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - path: /mqtt
            pathType: Prefix
            backend:
              service: {name: {{ $name }}, port: {name: websocket}}
{{- end }}
{{- end }}

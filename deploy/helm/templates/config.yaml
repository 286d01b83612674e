apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ciqadamq.name" . }}
data:
  ciqadamq.toml: | {{- include "ciqadamq.config" . | nindent 4 }}

{{- if .Values.prometheus.enabled -}}
{{- $name := include "ciqadamq.name" . -}}
{{- /* The alerts assume one job for each cluster. */ -}}
{{- $job := print .Release.Namespace "/" $name -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.prometheus.labels }}
spec:
  selector:
    matchLabels: {{- include "ciqadamq.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: api
      authorization:
        credentials: {name: {{ include "ciqadamq.secret" . | quote }}, key: api-token-prometheus}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        # A pod keeps its name through a restart, but not its address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.prometheus.labels }}
{{- $alerts := .Files.Get "alerts.yml" | fromYaml }}
{{- $groups := required "alerts.yml in the chart must be a link to deploy/prometheus/alerts.yml" $alerts.groups }}
{{- /* Each rule reads only this release's series, and names its job even if the expression drops that label. */}}
{{- $matcher := printf "{job=%q}" $job }}
{{- $probe := printf "{job=%q}" (print $job "-probe") }}
{{- range $groups }}
  {{- range .rules }}
    {{- $expr := regexReplaceAll `\bciqadamq_\w+` .expr (print "${0}" $matcher) }}
    {{- $_ := set . "expr" ($expr | replace `{job="ciqadamq"}` $matcher | replace `{job="ciqadamq-probe"}` $probe | replace "}{" ",") }}
    {{- $_ := set . "labels" (merge (dict "job" $job) (.labels | default dict)) }}
  {{- end }}
{{- end }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}

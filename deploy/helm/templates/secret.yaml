{{- /*
The generated Secret is a hook, so it is no part of the release. An upgrade or a rollback therefore never undoes a
rotation, and an uninstallation keeps the Secret as it keeps the volumes.
*/ -}}
{{- $name := include "ciqadamq.secret" . -}}
{{- /* A list from a cluster has its metadata, even if it has no items. */ -}}
{{- $seesCluster := lookup "v1" "ServiceAccount" .Release.Namespace "" -}}
{{- $secret := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- $ofPreset := include "ciqadamq.presetSecrets" . | fromYaml -}}
{{- if not $seesCluster -}}
  {{- if not .Values.existingSecret -}}
    {{- fail "set existingSecret: `helm template`, Argo CD and a client-side dry run cannot see the cluster, so each run would replace the tokens" -}}
  {{- end -}}
{{- else if $secret -}}
  {{- if and .Values.prometheus.enabled (not (dig "data" "api-token-prometheus" "" $secret)) -}}
    {{- fail (printf "prometheus needs a token; add the key api-token-prometheus to the Secret %s" $name) -}}
  {{- end -}}
  {{- $commands := list -}}
  {{- range $key, $generate := $ofPreset -}}
    {{- if not (dig "data" $key "" $secret) -}}
      {{- $patch := printf "kubectl -n %s patch secret %s --patch-file /dev/stdin" $.Release.Namespace $name -}}
      {{- $commands = append $commands (printf `echo "stringData: {%s: '$(%s)'}" | %s` $key $generate $patch) -}}
    {{- end -}}
  {{- end -}}
  {{- with $commands -}}
    {{- fail (printf "the preset needs further keys in the Secret %s; add them with:\n  %s" $name (join "\n  " .)) -}}
  {{- end -}}
{{- else if or .Values.existingSecret .Release.IsUpgrade -}}
  {{- fail (printf "the Secret %s is missing from the namespace %s; create it with the keys %s and pepper, and with the current values if pods are running" $name .Release.Namespace (concat (keys $ofPreset | sortAlpha) (list "api-token" "repl-token") | join ", ")) -}}
{{- else -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-weight: "-1"
data:
  {{- range list "api-token" "repl-token" "pepper" "api-token-prometheus" }}
  {{ . }}: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
  {{- if .Values.preset }}
  api-token-backend: {{ randAlphaNum 48 | b64enc }}
  webhook-secret-backend: {{ print "whsec_" (randBytes 32) | b64enc }}
  {{- end }}
{{- end }}

{{/* The parts that the broker's pods share with those of the jobs. They pass the Pod Security level `restricted`. */}}

{{- define "ciqadamq.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.omitUserId }}
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The labels of a job's pods. With those of the broker's pods, the services and the budget would count them. */}}
{{- define "ciqadamq.jobLabels" -}}
{{- $own := dict "app.kubernetes.io/name" "ciqadamq-job" "app.kubernetes.io/instance" .Release.Name -}}
{{- merge $own .Values.jobPodLabels | toJson -}}
{{- end }}

{{/*
Adds the configuration to a pod's annotations, from which the volume `config` reads it. A ConfigMap would change under
the old pods, whose image and volumes may not fit the new text when their container restarts.
*/}}
{{- define "ciqadamq.withConfig" -}}
{{- merge (dict "ciqadamq/config" (include "ciqadamq.config" .chart)) .annotations | toYaml -}}
{{- end }}

{{- define "ciqadamq.container" -}}
{{- $repository := required "set image.repository to the broker's image in your registry" .Values.image.repository -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
image: {{ print $repository ":" (kindIs "string" $tag | ternary $tag (int64 $tag)) | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* A node's variables apart from NODE_ID. */}}
{{- define "ciqadamq.env" -}}
- {name: SECRETS_PROVIDER, value: files}
- {name: SECRETS_DIR, value: /run/secrets/ciqadamq}
{{- if not .Values.preset }}
{{- /* This is no key in the configuration, because an image of 2.8 would refuse that. */}}
- {name: LIMITS_DISK_BYTES, value: {{ .Values.volume.size }}}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "ciqadamq.mounts" -}}
- {name: {{ include "ciqadamq.volumeName" . }}, mountPath: /var/lib/ciqadamq}
- {name: config, mountPath: /etc/ciqadamq, readOnly: true}
- {name: secrets, mountPath: /run/secrets/ciqadamq, readOnly: true}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /run/secrets/ciqadamq-tls, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* A node's volumes apart from that of its data. The node refuses a key with the default mode, 0644. */}}
{{- define "ciqadamq.volumes" -}}
- name: config
  downwardAPI:
    items:
      - {path: ciqadamq.toml, fieldRef: {fieldPath: "metadata.annotations['ciqadamq/config']"}}
- name: secrets
  secret: {secretName: {{ include "ciqadamq.secret" . | quote }}, defaultMode: 0440}
{{- with .Values.tls.secretName }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* A job's arguments for the API of the ready pods. */}}
{{- define "ciqadamq.apiArgs" -}}
- --api=http://{{ include "ciqadamq.name" . }}-api:8090
- --token-file=/run/secrets/ciqadamq/api-token
{{- end }}

{{/* A ResourceQuota may require each of these. */}}
{{- define "ciqadamq.jobResources" -}}
requests: {cpu: 10m, memory: 32Mi}
limits: {cpu: 250m, memory: 128Mi}
{{- end }}

{{/* With --reuse-values, the values of an older chart lack this key. */}}
{{- define "ciqadamq.shutdownDelay" -}}
{{ hasKey .Values "shutdownDelaySecs" | ternary .Values.shutdownDelaySecs 5 | int }}
{{- end }}

{{/* The parts that the broker's pods share with those of the jobs. They pass the Pod Security level `restricted`. */}}

{{- define "ciqadamq.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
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

{{- define "ciqadamq.container" -}}
{{- $repository := required "set image.repository to the broker's image in your registry" .Values.image.repository -}}
image: {{ print $repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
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
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "ciqadamq.mounts" -}}
- {name: data, mountPath: /var/lib/ciqadamq}
- {name: config, mountPath: /etc/ciqadamq, readOnly: true}
- {name: secrets, mountPath: /run/secrets/ciqadamq, readOnly: true}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /run/secrets/ciqadamq-tls, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* A node's volumes apart from `data` and `config`. The node refuses a key with the default mode, 0644. */}}
{{- define "ciqadamq.volumes" -}}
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

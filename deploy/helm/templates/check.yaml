{{- /*
Runs before Helm changes anything. It stops an image that does not start, a configuration that this image refuses, a store
that does not fit its pod, and a number of replicas that leaves a member without a pod.
*/ -}}
{{- $name := include "ciqadamq.name" . -}}
{{- define "ciqadamq.checkHook" -}}
helm.sh/hook: pre-install,pre-upgrade,pre-rollback
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-check
  annotations: {{- include "ciqadamq.checkHook" . | nindent 4 }}
---
# If no broker responds, the job asks Kubernetes whether the cluster is down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-check
  annotations: {{- include "ciqadamq.checkHook" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-check
  annotations: {{- include "ciqadamq.checkHook" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-check}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-check, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  annotations: {{- include "ciqadamq.checkHook" . | nindent 4 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # A pod whose image or Secret is missing stays pending. The check itself may wait two minutes for a new token.
  activeDeadlineSeconds: {{ max 180 .Values.rolloutTimeoutSecs }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{ include "ciqadamq.jobLabels" . }}
      annotations: {{- include "ciqadamq.withConfig" (dict "chart" . "annotations" .Values.jobPodAnnotations) | nindent 8 }}
    spec:
      {{- include "ciqadamq.pod" . | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}-check
      containers:
        - name: check
          {{- include "ciqadamq.container" . | nindent 10 }}
          args:
            - kubernetes
            - check
            - {{ $name }}
            - {{ quote .Values.replicas }}
            {{- if .Values.allowStoreOverflow }}
            - --allow-store-overflow
            {{- end }}
            {{- if not .Values.checkStoreLimits }}
            - --allow-large-store
            {{- end }}
            {{- include "ciqadamq.apiArgs" . | nindent 12 }}
          env:
            - {name: NODE_ID, value: "1"}
            {{- include "ciqadamq.env" . | nindent 12 }}
          resources: {{- include "ciqadamq.jobResources" . | nindent 12 }}
          volumeMounts: {{- include "ciqadamq.mounts" . | nindent 12 }}
      volumes:
        - {name: {{ include "ciqadamq.volumeName" . }}, emptyDir: {}}
        {{- include "ciqadamq.volumes" . | nindent 8 }}

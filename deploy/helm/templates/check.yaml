{{- /*
Runs before Helm changes anything. It stops an image that does not start, a configuration that this image refuses, and a
number of replicas that leaves a member without a pod.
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
  template:
    metadata:
      labels: {{ include "ciqadamq.jobLabels" . }}
      annotations: {{- include "ciqadamq.withConfig" (dict "chart" . "annotations" .Values.jobPodAnnotations) | nindent 8 }}
    spec:
      {{- include "ciqadamq.pod" . | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}-check
      containers:
        - name: config
          {{- include "ciqadamq.container" . | nindent 10 }}
          args: [check-config]
          env:
            - {name: NODE_ID, value: "1"}
            {{- include "ciqadamq.env" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            # The check compares the settings with its own limit.
            limits: {memory: {{ .Values.memory }}}
          volumeMounts: {{- include "ciqadamq.mounts" . | nindent 12 }}
        - name: replicas
          {{- include "ciqadamq.container" . | nindent 10 }}
          args:
            - kubernetes
            - check-replicas
            - {{ $name }}
            - {{ quote .Values.replicas }}
            {{- include "ciqadamq.apiArgs" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/ciqadamq, readOnly: true}
      volumes:
        - {name: data, emptyDir: {}}
        {{- include "ciqadamq.volumes" . | nindent 8 }}

{{- /* Runs after Helm has applied a change. It replaces the outdated pods one at a time, and adds new pods to the cluster. */ -}}
{{- $name := include "ciqadamq.name" . -}}
{{- $pods := list -}}
{{- range $id := untilStep 1 (add1 .Values.replicas | int) 1 }}{{ $pods = append $pods (print $name "-" $id) }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, delete]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    # Argo CD would otherwise wait for ready pods first, and a new pod is not ready until this job has added it.
    argocd.argoproj.io/hook: Sync
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  # A drain of the job's own machine is no failure.
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  template:
    metadata:
      labels: {{ include "ciqadamq.jobLabels" . }}
      annotations: {{ toJson .Values.jobPodAnnotations }}
    spec:
      {{- include "ciqadamq.pod" . | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}-rollout
      containers:
        - name: rollout
          {{- include "ciqadamq.container" . | nindent 10 }}
          args:
            - kubernetes
            - rollout
            - {{ $name }}
            - --timeout-secs={{ add .Values.rolloutTimeoutSecs (include "ciqadamq.shutdownDelay" .) }}
            {{- include "ciqadamq.apiArgs" . | nindent 12 }}
          resources: {{- include "ciqadamq.jobResources" . | nindent 12 }}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/ciqadamq, readOnly: true}
      volumes:
        - name: secrets
          secret:
            secretName: {{ include "ciqadamq.secret" . | quote }}
            defaultMode: 0440
            items: [{key: api-token, path: api-token}]

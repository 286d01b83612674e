{{- $name := include "ciqadamq.name" . -}}
{{- include "ciqadamq.checkValues" . -}}
{{- $delay := include "ciqadamq.shutdownDelay" . -}}
{{- include "ciqadamq.checkVolumes" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "ciqadamq.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # The ordinal is the node id.
  ordinals:
    start: 1
  # No pod is ready without the others.
  podManagementPolicy: Parallel
  # The job in rollout.yaml replaces the pods. RollingUpdate would delete a ready pod while another is not ready.
  updateStrategy:
    type: OnDelete
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "ciqadamq.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "ciqadamq.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- include "ciqadamq.withConfig" (dict "chart" . "annotations" .Values.podAnnotations) | nindent 8 }}
    spec:
      {{- include "ciqadamq.pod" . | nindent 6 }}
      # The delay, and 90 s for the drain.
      terminationGracePeriodSeconds: {{ add $delay 90 }}
      automountServiceAccountToken: false
      {{- if .Values.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "ciqadamq.labels" . | nindent 18 }}
      # A zone with most of the nodes takes the quorum with it when it fails.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "ciqadamq.labels" . | nindent 14 }}
      {{- end }}
      containers:
        - name: ciqadamq
          {{- include "ciqadamq.container" . | nindent 10 }}
          args: [--log-format, json]
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - {name: SHUTDOWN_DELAY_SECS, value: {{ quote $delay }}}
            {{- include "ciqadamq.env" . | nindent 12 }}
          ports:
            {{- range $port, $number := merge (include "ciqadamq.clientPorts" . | fromYaml) (include "ciqadamq.amqpPorts" . | fromYaml) }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
            - {name: api, containerPort: 8090}
            - {name: grpc, containerPort: 5363}
            {{- if include "ciqadamq.hasRoutingPort" . }}
            - {name: raft, containerPort: 6003}
            {{- end }}
          # Liveness uses /health. With /ready, a node that waits for a quorum or a restore would be restarted.
          startupProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 2
            failureThreshold: {{ div (include "ciqadamq.startupSecs" .) 2 }}
          livenessProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: api}
            periodSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: {{ quote .Values.cpu }}, memory: {{ include "ciqadamq.quantity" .Values.memory }}}
            limits:
              memory: {{ include "ciqadamq.quantity" .Values.memory }}
              {{- with .Values.cpuLimit }}
              cpu: {{ quote . }}
              {{- end }}
          volumeMounts: {{- include "ciqadamq.mounts" . | nindent 12 }}
      volumes: {{- include "ciqadamq.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: {{ include "ciqadamq.volumeName" . }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ include "ciqadamq.quantity" .Values.volume.size }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  # A pod that is not ready must not keep its machine from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "ciqadamq.labels" . | nindent 6 }}

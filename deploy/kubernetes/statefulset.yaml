apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ciqadamq
  labels: &labels
    app.kubernetes.io/name: ciqadamq
spec:
  serviceName: ciqadamq-nodes
  replicas: 3
  # Node ids start at 1. NODE_ID comes from the pod-index label, which needs Kubernetes 1.28 or later.
  ordinals:
    start: 1
  # Start all pods together, because none is ready without the others.
  podManagementPolicy: Parallel
  # rollout.sh replaces the pods. Do not use RollingUpdate: with Parallel, it deletes a ready pod while another is not
  # ready, and it ignores the PodDisruptionBudget.
  updateStrategy:
    type: OnDelete
  minReadySeconds: 10
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      # SHUTDOWN_DELAY_SECS, and 90 s for the drain.
      terminationGracePeriodSeconds: 95
      # The component in vault/ mounts a token for Vault's Kubernetes login.
      automountServiceAccountToken: false
      # Service links would add dozens of unused environment variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # One pod for each machine, so that a failed machine costs only one. This needs three machines.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: *labels
      # A zone with most of the nodes takes the quorum with it when it fails.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ciqadamq
      containers:
        - name: ciqadamq
          image: ciqadamq
          args: [--log-format, json]
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # A stopping node serves until the services have dropped it.
            - {name: SHUTDOWN_DELAY_SECS, value: "5"}
            # The mounted secret. A new token applies within seconds of being mounted, without a restart.
            - {name: SECRETS_PROVIDER, value: files}
            - {name: SECRETS_DIR, value: /run/secrets/ciqadamq}
          ports:
            - {name: mqtt, containerPort: 1883}
            - {name: websocket, containerPort: 8083}
            - {name: api, containerPort: 8090}
            - {name: grpc, containerPort: 5363}
            - {name: raft, containerPort: 6003}
          # Liveness uses /health. With /ready, a node that waits for a quorum would be restarted.
          startupProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 2
            # A node reads its store first. This allows 120 s, 60 s for each GiB of memory, and 10 s for each of the volume.
            failureThreshold: 280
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
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/ciqadamq}
            - {name: config, mountPath: /etc/ciqadamq, readOnly: true}
            # Mount the whole directory. Kubernetes never updates a file mounted with subPath.
            - {name: secrets, mountPath: /run/secrets/ciqadamq, readOnly: true}
      volumes:
        - name: config
          configMap:
            name: ciqadamq
        - name: secrets
          secret:
            secretName: ciqadamq
            # Give every Secret volume this mode. The node refuses a TLS key with the default mode, 0644.
            defaultMode: 0440
  # Each pod keeps its volume, because the data identifies the cluster member.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi

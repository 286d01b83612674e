# docs/operating/helm.md explains the chart.

image:
  # Required. `cargo xtask image` builds the image; push it to your registry.
  repository: ""
  # Empty: the chart's appVersion. The chart needs 2.8.0 or later.
  tag: ""
  # Names of Secrets for a private registry. The jobs do not get those of the service account `default`.
  pullSecrets: []

# "chat" is recommended for a new site. It gives the settings of a chat service.
# Before you set it for a running site, read docs/operating/upgrade.md.
preset: ""
# With the preset, the broker posts messages and events here, as in http://backend.chat.svc:3000/events.
# Give a URL with a query as the variable PRESET_BACKEND_URL in `extraEnv`, from a Secret.
backendUrl: ""

# An empty cluster serves nobody until `ciqadamq restore` has succeeded. This has no effect on a cluster with data.
awaitRestore: false

# 1, 3 or 5 nodes. Before you lower it, remove the nodes from the cluster.
replicas: 3

# Each node's memory, in Mi, Gi, MB or GB and at least 256Mi. It is both the request and the limit.
# The store's limits follow from it and from `volume.size`.
memory: 4Gi
# Each node's CPU request.
cpu: "1"
# Each node's CPU limit, for a ResourceQuota that requires one. Empty: no limit.
cpuLimit: ""

volume:
  # Each node's volume, in Gi, Ti, GB or TB. All units are powers of 1,024.
  size: 20Gi
  # Empty: the cluster's default class.
  storageClass: ""
  # The start of the claims' names: "data", or "data-" and a suffix. A restore takes a new name, so that the old volumes
  # stay. Keep that name afterwards.
  name: data

# The broker's configuration as TOML, as in `--set-file config=configs/chat.toml`. The chart adds the nodes, the
# listeners and the node's size. These keys override the preset. This text is an annotation of each pod, so keep
# secrets out of it.
config: ""
# With a preset, refuse limits in `config` with which a full store might exceed the memory or the volume.
checkStoreLimits: true
# Apply a `memory` that is too small for the stored sessions and messages. The pods may then be killed at each start.
# Give it with --set, for one upgrade.
allowStoreOverflow: false

# A Secret of your own with the keys api-token, repl-token and pepper, and api-token-prometheus for `prometheus`.
# The preset also needs api-token-backend, and with a backend's URL webhook-secret-backend.
# Empty: the first installation generates one, and Helm never changes or deletes it.
existingSecret: ""

tls:
  # A Secret with tls.crt and tls.key. It adds MQTT on 8883, WebSocket on 8443, and with `amqp` AMQP on 5671.
  secretName: ""

# A public address for the TLS ports of MQTT and WebSocket.
loadBalancer:
  enabled: false
  # Also publish 1883 and 8083, where passwords and messages are not encrypted.
  plainPorts: false
  # The networks that may connect. Empty: all.
  sourceRanges: []
  annotations: {}

# WebSocket at wss://HOST/mqtt.
ingress:
  enabled: false
  host: ""
  className: ""
  # The Secret with the host's certificate. Empty: the controller's default certificate.
  tlsSecretName: ""
  annotations: {}

# AMQP on port 5672, for backends in the cluster.
amqp:
  enabled: false

# A PodMonitor and a PrometheusRule with the shipped alerts. They need the Prometheus Operator.
prometheus:
  enabled: false
  # The labels by which your Prometheus selects the two.
  labels: {}

# The rollout fails after this time without progress. The check fails after this time too, but has at least 180 seconds.
rolloutTimeoutSecs: 600

# A stopping node serves for this long, so that the services drop it first. Raise it if your load balancer needs longer.
# The chart adds it to the pods' grace period and to the rollout's timeout.
shutdownDelaySecs: 5

# Each node needs a machine of its own, and prefers a zone of its own. Turn this off only for a test cluster.
onePodPerMachine: true
nodeSelector: {}
tolerations: []

# Leave out the pods' user and group, 10001, on a platform that assigns runAsUser and fsGroup itself, as OpenShift does.
omitUserId: false

# For the broker's pods. The chart's own labels and annotations win.
podLabels: {}
podAnnotations: {}
# For the pods of the two jobs. Use them to keep out an injected sidecar, with which a job may never end.
jobPodLabels: {}
jobPodAnnotations: {}

# For variables and files that `config` needs, such as a plugin's settings. The chart's jobs get them too, so use only
# volumes that several machines can mount, such as ConfigMaps and Secrets.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

apiVersion: v2
name: ciqadamq
description: A clustered MQTT broker for backends that talk to every device of every user
version: 2.9.0
appVersion: 2.9.0
# The node id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"

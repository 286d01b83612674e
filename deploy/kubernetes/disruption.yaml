# Refuses to evict a ready pod while another is not ready, because logins need two of the three. It covers
# `kubectl drain` and rollout.sh, but not `kubectl delete pod`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ciqadamq
spec:
  maxUnavailable: 1
  # A pod that is not ready must not keep its machine from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: ciqadamq

#!/bin/sh
# Replaces the pods that do not have the StatefulSet's current template. Run it after each `kubectl apply`:
#
#   deploy/kubernetes/rollout.sh -n mqtt      # the arguments are passed to kubectl
#
# It evicts pods instead of deleting them. The API server then enforces the PodDisruptionBudget, and refuses to evict a
# ready pod while another is not ready. It is safe to interrupt the script and to run it again.
set -eu

name=ciqadamq
timeout=${ROLLOUT_TIMEOUT_SECS:-600}
revision='{.metadata.labels.controller-revision-hash}'
ready='{.status.conditions[?(@.type=="Ready")].status}'
said=
deadline=$(($(date +%s) + timeout))

say() {
  [ "$1" = "$said" ] || echo "$1"
  said=$1
}

# Sets $pod to the next pod to evict, or $obstacle to the reason for waiting. Both are empty when the rollout is complete.
inspect() {
  status=$(kubectl "$@" get statefulset "$name" -o jsonpath='{.metadata.namespace}|{.metadata.generation}|{.status.observedGeneration}|{.status.updateRevision}|{.spec.replicas}|{.status.availableReplicas}')
  IFS='|' read -r namespace generation observed wanted replicas available <<END
$status
END
  pod=
  obstacle="the StatefulSet controller has not seen the change"
  [ "$generation" = "$observed" ] || return 0

  pods=$(kubectl "$@" get pods -l "app.kubernetes.io/name=$name" -o jsonpath="{range .items[*]}{.metadata.name}|$revision|$ready|{.metadata.deletionTimestamp}{\"\\n\"}{end}")
  outdated=$(echo "$pods" | awk -F'|' -v wanted="$wanted" 'NF && $2 != wanted && $4 == ""')
  # A pod that is not ready goes first. It serves nobody, and the change may be its repair.
  pod=$(echo "$outdated" | awk -F'|' 'NF && $3 != "True" { print $1; exit }')
  serving=$(echo "$pods" | awk -F'|' '$3 == "True" && $4 == "" { count++ } END { print count + 0 }')
  obstacle=
  if [ -n "$pod" ]; then
    return 0
  elif [ "$serving" -lt "$replicas" ]; then
    obstacle="$serving of $replicas pods are ready"
  elif [ "${available:-0}" -lt "$replicas" ]; then
    obstacle="a pod has only just become ready"
  else
    pod=$(echo "$outdated" | awk -F'|' 'END { print $1 }')
  fi
}

evict() {
  printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod" |
    kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1
}

while true; do
  inspect "$@"
  if [ -z "$pod$obstacle" ]; then
    echo "all $replicas pods are ready and up to date"
    exit 0
  fi
  if [ -n "$pod" ] && obstacle=$(evict "$@"); then
    say "evicted $pod"
    deadline=$(($(date +%s) + timeout))
  elif [ -n "$pod" ] && ! echo "$obstacle" | grep -Eq 'TooManyRequests|NotFound|Conflict'; then
    # Only the budget, or a pod that has just changed, is a reason to try again.
    echo "error: cannot evict $pod: $obstacle" >&2
    exit 1
  elif [ "$(date +%s)" -ge "$deadline" ]; then
    echo "error: stopped after $timeout s: $obstacle. Repair the pod or apply the previous version, then run this again" >&2
    exit 1
  else
    say "waiting: $obstacle"
  fi
  sleep 1
done

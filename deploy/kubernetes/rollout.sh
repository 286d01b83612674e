#!/bin/sh
# Replaces the pods that do not have the StatefulSet's current template, and adds new pods to the cluster. Run it after
# each `kubectl apply`:
#
#   deploy/kubernetes/rollout.sh -n mqtt      # the arguments are passed to kubectl
#
# It evicts pods instead of deleting them. The API server then enforces the PodDisruptionBudget, and refuses to evict a
# ready pod while another is not ready. It is safe to interrupt the script and to run it again.
#
# A node reads the list of nodes at its start, and accepts only a new member that is on that list. The members are
# therefore replaced first, while the new pods wait. These are not ready until they are added.
set -eu

name=ciqadamq
timeout=${ROLLOUT_TIMEOUT_SECS:-600}
revision='{.metadata.labels.controller-revision-hash}'
ready='{.status.conditions[?(@.type=="Ready")].status}'
scheduling='{.spec.nodeName}|{.status.conditions[?(@.type=="PodScheduled")].message}'
said= voters= removed= has_warned=
deadline=$(($(date +%s) + timeout))

say() {
  [ "$1" = "$said" ] || echo "$1"
  said=$1
}

# Prints a column of a pod's line in $pods.
field() {
  echo "$pods" | awk -F'|' -v pod="$1" -v column="$2" '$1 == pod { print $column }'
}

is_voter() {
  case " $voters " in *" $1 "*) ;; *) return 1 ;; esac
}

# Sets $voters, and $removed to a node that an operator has removed. Both keep their values if the pod $member cannot be asked.
# A site may not allow `exec` at all, so the script goes on after five failures.
ask_member() {
  for try in 1 2 3 4 5; do
    # The output decides.
    report=$(kubectl "$@" exec "$member" -- ciqadamq cluster status 2>&1) || true
    listed=$(echo "$report" | sed -n 's/^users: .*voters \([0-9].*\), learners.*/\1/p' | tr -d ,)
    if [ -n "$listed" ]; then
      voters=$listed
      removed=$(echo "$report" | awk '/^[0-9]/ { id = $1 } /was removed from the cluster/ { print id; exit }')
      return 0
    fi
    [ -z "$voters$has_warned" ] && [ "$try" -lt 5 ] || break
    sleep 1
  done
  [ -n "$has_warned" ] || echo "warning: cannot ask $member for the members, which a change of replicas needs: $report" >&2
  has_warned=yes
}

# Sets $members to the number of members, $newcomer to the first pod that is none, and $orphan to a member without a pod.
# Sets $unplaced to the first new node without a machine. It would take that of the next member that stops.
# Every pod counts as a member until a member has said otherwise.
count_members() {
  members=$replicas newcomer= orphan= unplaced=
  [ -n "$member" ] || return 0
  ask_member "$@"
  [ -n "$voters" ] || return 0
  members=0
  for id in $voters; do
    members=$((members + 1))
    [ "$id" -le "$replicas" ] || orphan=$id
  done
  id=$replicas
  while [ "$id" -gt 0 ]; do
    if ! is_voter "$id"; then
      newcomer=$id
      [ -n "$(field "$name-$id" 5)" ] || unplaced=$id
    fi
    id=$((id - 1))
  done
}

# Sets $step to the function to call next, or $obstacle to the reason for waiting. Both are empty when the rollout is complete.
inspect() {
  status=$(kubectl "$@" get statefulset "$name" -o jsonpath='{.metadata.namespace}|{.metadata.generation}|{.status.observedGeneration}|{.status.updateRevision}|{.spec.replicas}|{.status.availableReplicas}')
  IFS='|' read -r namespace generation observed wanted replicas available <<END
$status
END
  step=
  obstacle="the StatefulSet controller has not seen the change"
  [ "$generation" = "$observed" ] || return 0

  pods=$(kubectl "$@" get pods -l "app.kubernetes.io/name=$name" -o jsonpath="{range .items[*]}{.metadata.name}|$revision|$ready|{.metadata.deletionTimestamp}|$scheduling{\"\\n\"}{end}")
  outdated=$(echo "$pods" | awk -F'|' -v wanted="$wanted" 'NF && $2 != wanted && $4 == ""')
  obstacle=
  serving=$(echo "$pods" | awk -F'|' '$3 == "True" && $4 == "" { count++ } END { print count + 0 }')
  member=$(echo "$pods" | awk -F'|' '$3 == "True" && $4 == "" { print $1; exit }')
  count_members "$@"
  # A pod that is not ready goes first. It serves nobody, and the change may be its repair.
  for pod in $(echo "$outdated" | awk -F'|' 'NF && $3 != "True" { print $1 }'); do
    if [ -z "$unplaced" ] || [ -z "$(field "$pod" 5)" ] || ! is_voter "${pod##*-}"; then
      step=evict
      return 0
    fi
  done
  pod=$(echo "$outdated" | awk -F'|' 'END { print $1 }')
  if [ -n "$orphan" ]; then
    obstacle="node $orphan is a member and has no pod; raise replicas, or run \`ciqadamq cluster remove $orphan\` in $member"
  elif [ -n "$removed" ] && [ "$removed" -le "$replicas" ]; then
    obstacle="node $removed was removed from the cluster; lower replicas, or delete its volume claim and its pod to add it again"
  elif [ -n "$unplaced" ]; then
    reason=$(field "$name-$unplaced" 6)
    obstacle="the new node $unplaced has no machine${reason:+: $reason}"
  elif [ "$serving" -lt "$members" ]; then
    obstacle="$serving of $members pods are ready"
  elif [ "${available:-0}" -lt "$members" ]; then
    obstacle="a pod has only just become ready"
  elif [ -z "$newcomer" ]; then
    step=${pod:+evict}
  elif [ -z "$pod" ]; then
    step=add
  elif [ "$members" = 2 ]; then
    obstacle="two members cannot restart without losing the quorum; add node $newcomer with \`ciqadamq cluster add\`"
  else
    step=delete
  fi
}

# Each step sets $obstacle if it fails.
evict() {
  eviction=$(printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod")
  if obstacle=$(echo "$eviction" | kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1); then
    say "evicted $pod"
  elif echo "$obstacle" | grep -Eq 'TooManyRequests|NotFound|Conflict'; then
    # Only the budget, or a pod that has just changed, is a reason to try again.
    return 1
  else
    echo "error: cannot evict $pod: $obstacle" >&2
    exit 1
  fi
}

# The budget counts the new pods as disrupted, so it refuses every eviction. No drain can interfere either.
delete() {
  obstacle=$(kubectl "$@" delete pod "$pod" --wait=false 2>&1) && say "deleted $pod"
}

add() {
  url="http://$name-$newcomer.$name-nodes:8090"
  obstacle=$(kubectl "$@" exec "$member" -- ciqadamq cluster add "$newcomer" "$url" 2>&1) && say "added node $newcomer"
}

while true; do
  inspect "$@"
  if [ -z "$step$obstacle" ]; then
    echo "all $replicas pods are ready and up to date"
    exit 0
  fi
  if [ -n "$step" ] && "$step" "$@"; then
    deadline=$(($(date +%s) + timeout))
  elif [ "$(date +%s)" -ge "$deadline" ]; then
    echo "error: stopped after $timeout s: $obstacle. Repair the pod or apply the previous version, then run this again" >&2
    exit 1
  else
    say "waiting: $obstacle"
  fi
  sleep 1
done

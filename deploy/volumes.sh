#!/bin/sh
# shellcheck disable=SC2016,SC2086 # NODES is a list of words, and a container's shell expands the quoted scripts.
# Restores a backup into the three nodes of docker-compose.yml, or moves their data to another host.
#
# The script uses only the services node1 to node3 and their volumes, so other services of the project keep running and
# keep their data. It stops at the first step that fails. Only `delete-old` deletes data.
set -eu

USAGE="usage: $0 COMMAND
  restore FILE   check the backup, set the nodes' data aside, and restore the backup
  undo-restore   return to the data that restore has set aside
  delete-old     delete the data that restore or undo-restore has set aside
  move-out DIR   stop the nodes for good, and copy their volumes into the new directory DIR
  move-in DIR    fill the nodes' empty volumes from that directory
  undo-move      let the nodes start again after move-out"
NODES='node1 node2 node3'
DEPLOY=$(dirname "$0")

restore() {
  compose run --rm --no-deps -T node1 restore --check - < "$1"
  require '[ ! -e old ]' "it has the data from before an earlier restore; run undo-restore or delete-old first"
  require '[ ! -e moved ]' "it has moved to another host"

  # The variable stays in the file, so that an empty node also waits if somebody else starts it.
  grep -qx AWAIT_RESTORE=true "$DEPLOY/.env" || printf '\nAWAIT_RESTORE=true\n' >> "$DEPLOY/.env"
  export AWAIT_RESTORE=true
  compose stop $NODES
  # A node that has lost its disk has neither directory.
  in_each_volume 'mkdir -p users sessions; mkdir old; mv users sessions old'
  compose up -d --no-deps $NODES
  compose exec -T node1 ciqadamq restore --wait 120 - < "$1"
}

undo_restore() {
  # A restore that was interrupted early has set aside only the first nodes' data.
  has_old=$(in_each_volume '[ ! -d old ] || echo yes')
  [ -n "$has_old" ] || fail "no node has data from before a restore"

  compose stop $NODES
  in_each_volume '
    if [ -d old ]; then
      mkdir -p users sessions
      mv users sessions "$(mktemp -d undone.XXXXXX)"
      mv old/users old/sessions .
      rmdir old
    fi'
  compose up -d --no-deps $NODES
}

delete_old() {
  for node in $NODES; do
    compose exec -T "$node" ciqadamq health --ready < /dev/null || fail "$node is not ready, so the old data stays"
  done
  in_each_volume 'rm -rf old undone.*'
}

move_out() {
  require '[ ! -e moved ]' "it has moved already; run undo-move first"
  require '[ -d users ]' "its volume has no directory users"
  umask 077
  mkdir "$1"

  compose stop $NODES
  for node in $NODES; do
    in_volume "$node" 'tar -c --anchored --exclude=./old --exclude="./undone.*" --exclude=./lost+found .' \
      < /dev/null > "$1/$node.tar"
  done
  # A node that started here again would acknowledge messages that the new host never gets. No node starts with a
  # file in place of its directory `users`.
  in_each_volume 'mkdir moved; mv users moved; echo "This site has moved to another host." > users'
  # This file comes last, because move-in takes no directory without it.
  (cd "$1" && sha256sum node1.tar node2.tar node3.tar > SHA256SUMS.new && mv SHA256SUMS.new SHA256SUMS)
}

move_in() {
  (cd "$1" && sha256sum --check SHA256SUMS)
  require '[ ! -e users ] && [ ! -e sessions ]' "its volume has data already"

  # No node finds any data until all three archives are unpacked, so a full disk leaves no partial store.
  for node in $NODES; do
    in_volume "$node" 'rm -rf incoming; mkdir incoming; tar -x -p -C incoming' < "$1/$node.tar"
  done
  in_each_volume 'find incoming -mindepth 1 -maxdepth 1 -exec mv -t . {} +; rmdir incoming'
}

undo_move() {
  in_each_volume 'if [ -d moved/users ]; then rm -f users; mv moved/users .; rmdir moved; fi'
}

# Fails with the message $2 unless the shell condition $1 holds in each node's volume.
require() {
  for node in $NODES; do
    holds=$(in_volume "$node" "if $1; then echo yes; fi" < /dev/null)
    [ "$holds" = yes ] || fail "$node: $2"
  done
}

in_each_volume() {
  for node in $NODES; do
    in_volume "$node" "$1" < /dev/null || exit
  done
}

# Runs the shell commands $2 in the volume of the node $1, as that node's user.
in_volume() {
  compose run --rm --no-deps -T --entrypoint sh "$1" -ec "cd /var/lib/ciqadamq; $2"
}

# Only Compose changes its directory, so the operator's paths stay relative to theirs.
compose() {
  (cd "$DEPLOY" && $COMPOSE "$@")
}

fail() {
  echo "$1" >&2
  exit 1
}

if docker compose version > /dev/null 2>&1; then COMPOSE='docker compose'; else COMPOSE=docker-compose; fi
case "$#:${1:-}" in
  2:restore) restore "$2" ;;
  1:undo-restore) undo_restore ;;
  1:delete-old) delete_old ;;
  2:move-out) move_out "$2" ;;
  2:move-in) move_in "$2" ;;
  1:undo-move) undo_move ;;
  *)
    echo "$USAGE" >&2
    exit 2
    ;;
esac

#!/bin/sh
# Returns the broker to the time of a backup:  ./restore.sh FILE
#
# The broker's present data is kept in data/broker/old.TIME, and no other service is touched. If the script fails or is
# interrupted, run it again.
set -eu

fail() {
  echo "error: $1; nothing has changed" >&2
  exit 1
}

backup=$(realpath -e "${1:?name the file of the backup}")
cd "$(dirname "$0")"
# While a restore is unfinished, this file has the name of the directory with the data from before it.
unfinished=data/broker/unfinished-restore

docker compose run --rm --no-deps -T broker restore --check - <"$backup"
echo "The file is from $(date -u -r "$backup")."

# The broker keeps a copy of the file while it restores, and its store is larger than the file.
needed=$((4 * $(stat -c %s "$backup") / 1048576 + 256))
[ "$(df --output=avail -BM data/broker | tr -dc 0-9)" -ge "$needed" ] || fail "the restore needs $needed MB of free disk space"

if [ -t 0 ]; then
  printf 'Undo all that the broker has stored since? [y/N] '
  read -r reply
  [ "$reply" = y ] || fail "you have not confirmed"
fi

# An empty broker would tell each app that its password is wrong. With this variable, it lets them retry instead.
# The variable has no effect on a broker with data, so it stays.
grep -qx AWAIT_RESTORE=true .env || printf '\nAWAIT_RESTORE=true\n' >>.env

# A broker that is ready has real data, whatever an earlier run has left.
if docker compose exec -T broker ciqadamq health --ready >/dev/null 2>&1 </dev/null; then
  rm -f $unfinished
fi
docker compose stop broker

time=$(date -u +%Y-%m-%dT%H%M%S)
[ -s $unfinished ] || echo "data/broker/old.$time" >$unfinished
old=$(cat $unfinished)
if [ -e data/broker/store ]; then
  if [ -e "$old" ]; then aside=data/broker/unfinished.$time; else aside=$old; fi
  mv -T data/broker/store "$aside"
fi
# On a new server, this directory stays empty.
mkdir -p "$old"
echo "The broker's data from before the restore is in $PWD/$old. Delete it when you no longer need it."

docker compose up -d --no-deps broker
docker compose exec -T broker ciqadamq restore --wait 120 - <"$backup"
rm $unfinished

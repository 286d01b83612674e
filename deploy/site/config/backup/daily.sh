#!/bin/sh
# Saves the broker once on each day of UTC, and keeps the newest seven of these backups. Other files stay.

# A container's first process ignores a signal unless it has a handler.
trap exit TERM

keep_newest() {
  printf '%s\n' /backups/daily-*.backup | head -n "-$1" | xargs -r rm
}

while true; do
  file=/backups/daily-$(date -u +%F).backup
  if [ ! -e "$file" ]; then
    ciqadamq backup "$file" --api http://broker:8090 --token-file /run/secrets/api-token && keep_newest 7
  fi
  sleep 60 &
  wait $!
done

#!/bin/bash
# Moves the site to the same directory of another server, and starts it there:  ./move.sh root@HOST
#
# The site is stopped during the copy, so the copy has every message that the broker has acknowledged.
set -euo pipefail

new=${1:?name the new server, as ssh takes it}
cd "$(dirname "$0")"
dir=$(printf %q "$PWD")

# shellcheck disable=SC2029 # The commands are meant to have this server's path.
remote() { ssh "$new" "$1"; }

trap '(($? == 0)) || echo "The move has failed. $advice" >&2' EXIT

advice="The site still runs here."
volumes=$(docker compose config --volumes)
if [[ -n $volumes ]]; then
  echo "error: the copy would lack these volumes of Docker; mount directories below data/ instead: $volumes" >&2
  exit 1
fi
images=$(docker compose config --images)
# shellcheck disable=SC2086 # Each image is a word.
docker save $images | remote "docker load"
# This fails for an existing directory, because a mixture of two sites' files would be damaged.
remote "mkdir $dir"

advice="Start the site here with \`docker compose up -d\`, and delete $PWD on $new before you try again."
docker compose down
tar --numeric-owner -c . | remote "tar -C $dir -x && sync -f $dir"

# Two running copies would each accept messages that the other lacks.
mv compose.yaml compose.yaml.moved
advice="The copy is complete, so repair the site on $new. To go back before any device has reached it, run
\`docker compose down\` there, and then \`mv compose.yaml.moved compose.yaml\` and \`docker compose up -d\` here."
remote "cd $dir && docker compose up -d --wait"
echo "The site runs on $new. Point its DNS record there."

# Runs the broker's binary as a container of the image would, in new network and mount namespaces.
#
#   container.sh ROOT BINARY HOST_NETWORK LINK MAC ADDRESSES USER MOUNTS VARIABLES ARGUMENT...
#
# ADDRESSES, MOUNTS (each SOURCE:TARGET:ro or rw) and VARIABLES are lists separated by spaces. The variable ENTRYPOINT
# names another program than the broker.
set -eu
# The container's user must enter the new directories, whatever the caller's mask is.
umask 022
root=$1 binary=$2 host_network=$3 link=$4 mac=$5 addresses=$6 user=$7 mounts=$8 variables=$9
shift 9

ip link add name eth0 address "$mac" type veth peer name "$link" netns "$host_network"
nsenter --net="$host_network" ip link set dev "$link" master pods up
for address in $addresses; do
  ip address add "$address/16" dev eth0
done
ip link set dev lo up
ip link set dev eth0 up

mkdir -p "$root/image" "$root/etc" "$root/var/lib/ciqadamq"
for dir in /usr /bin /lib /lib64 /dev /proc /sys; do
  if [ -d "$dir" ]; then
    mkdir "$root$dir"
    mount --rbind "$dir" "$root$dir"
  fi
done
touch "$root/image/ciqadamq"
mount --bind "$binary" "$root/image/ciqadamq"
echo 'hosts: files' > "$root/etc/nsswitch.conf"
ln -s /names/hosts "$root/etc/hosts"
for mount in $mounts; do
  source=${mount%%:*} rest=${mount#*:}
  mkdir -p "$root${rest%:*}"
  mount --bind -o "${rest#*:}" "$source" "$root${rest%:*}"
done

# The directories of PATH are outside the new root.
setpriv=$(realpath "$(command -v setpriv)")
exec chroot "$root" "$setpriv" --reuid="$user" --regid="$user" --clear-groups --no-new-privs --bounding-set=-all \
  /usr/bin/env -i -C /var/lib/ciqadamq PATH=/image:/bin CIQADAMQ_CONFIG=/etc/ciqadamq/ciqadamq.toml $variables \
  "${ENTRYPOINT:-ciqadamq}" "$@"

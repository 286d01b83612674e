# Runs a test binary with only what xtask/src/requirements.rs declares for the selected tests.
#
#   runner.sh ISOLATION BINARY ARGUMENT...
#
# runner.rs describes ISOLATION, and writes grants.sh and the directories of links beside this file.
set -eu
dir=${0%/*} isolation=$1 binary=$2
shift 2

# Without --exact, the arguments are filters, and select only tests that declare nothing.
case " $* " in
  *" --exact "*) tests=$* ;;
  *) tests= ;;
esac

path=$dir/basic declared= visible_files= needs_root= capabilities= feature_files=
. "$dir/grants.sh"

# nextest shows this line only if the test fails.
if [ -n "${NEXTEST:-}" ]; then
  echo "xtask/src/requirements.rs gives this test the basic programs, and:${declared:- nothing else}" >&2
fi

if [ "$isolation" = mounts ]; then
  for file in $feature_files; do
    case " $visible_files " in
      *" $file "*) ;;
      *) [ ! -e "$file" ] || mount --bind /dev/null "$file" ;;
    esac
  done
  # Root owns these directories, so it could write there without any capability.
  if [ -z "$needs_root" ]; then
    for system_dir in /etc /run /var/lib /var/log; do
      mount --rbind -o ro "$system_dir" "$system_dir"
    done
  fi
fi

# A login has a soft limit of 1,024 open files, which is too low for tests with a thousand clients. macOS refuses to set
# its hard limit, which is infinite, so the tests keep the soft one there.
ulimit -S -n "$(ulimit -H -n)" 2>/dev/null || true

set -- "$binary" "$@"
if [ "$isolation" != programs ]; then
  [ -n "$needs_root" ] || capabilities=-all
  set -- "$(command -v setpriv)" --inh-caps=-all --bounding-set="$capabilities" "$@"
fi
PATH=$path exec "$@"

#!/bin/sh
# Moves the data directories from `fencepost init` or `fencepost restore` to the voters' empty volumes, and waits until
# the cluster is ready. Repeat it after a failure. See `fencepost docs operate/kubernetes`.
set -eu

fail() {
  printf '%s\n' "$@" >&2
  exit 1
}

[ $# -le 3 ] && [ -d "${1:-}/data" ] ||
  fail "usage: load-voters.sh DIR [NAMESPACE [RELEASE]], where DIR is the directory from \`fencepost init\`"
data=$1/data
namespace=${2:-fencepost}
release=${3:-fencepost}

kube() {
  kubectl -n "$namespace" "$@"
}

# Waits up to ten minutes for a pod's setup container. Prints "empty" if it awaits data, or "used" if it has found some.
volume_state() {
  for _ in $(seq 300); do
    state=$(kube get pod "$1" --ignore-not-found \
      -o 'jsonpath={.status.initContainerStatuses[?(@.name=="setup")].state}') || exit
    case $state in
      *'"running":'*) echo empty; return ;;
      *'"exitCode":0'*) echo used; return ;;
      *ImagePullBackOff* | *ErrImage* | *InvalidImageName*)
        fail "$1 cannot pull its image. Correct image or imagePullSecrets, run \`helm upgrade\` without --wait, then" \
          "  kubectl -n $namespace delete pod -l app.kubernetes.io/instance=$release --field-selector status.phase=Pending --wait=false" \
          "and repeat this command." ;;
      *CrashLoopBackOff*) fail "$1 cannot start; see \`kubectl -n $namespace logs $1 -c setup\`" ;;
    esac
    sleep 2
  done
  fail "$1 has not started. It needs its Secret, a volume and a node; see \`kubectl -n $namespace describe pod $1\`"
}

kube get "statefulset/$release-voter" >/dev/null

# Check all three first, so that a restored cluster is not loaded beside a voter of the old one.
for n in 1 2 3; do
  pod=$release-voter-$n
  echo "waiting for $pod to start"
  volume=$(volume_state "$pod")
  if [ "$volume" = used ] && [ -d "$data/node$n" ]; then
    fail "$pod already has data; nothing was changed. If it was loaded from $data/node$n, delete that copy." \
      "For a restore, first delete the old volumes; see \`fencepost docs operate/kubernetes\`."
  elif [ "$volume" = empty ] && [ ! -d "$data/node$n" ]; then
    fail "$pod has no data, and $data/node$n does not exist; nothing was changed." \
      "Replace its volume or restore a backup; see \`fencepost docs operate/kubernetes\`."
  fi
done

for n in 1 2 3; do
  [ -d "$data/node$n" ] || continue
  tar -C "$data" -c "node$n" | kube exec -i "$release-voter-$n" -c setup -- python3 /mnt/chart/volumes.py load >/dev/null
  # A voter that started from this copy again would have forgotten its votes.
  rm -r "$data/node$n"
  echo "moved $data/node$n to $release-voter-$n"
done

for component in voter worker; do
  kube rollout status "statefulset/$release-$component" --timeout 10m ||
    fail "the ${component}s are not ready; see \`kubectl -n $namespace logs $release-$component-1\`"
done
kube exec "$release-voter-1" -- fencepost status

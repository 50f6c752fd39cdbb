#!/usr/bin/env bash
# Build and smoke-test the image without an image registry: `make image`. Needs root, mmdebstrap, micromamba
# and buildah. Arguments go to `buildah build`; --base-only stops after the base image, localhost/fencepost-base.
set -euo pipefail
cd "$(dirname "$0")/../.."
export BUILDAH_ISOLATION="${BUILDAH_ISOLATION:-chroot}"
containers=()
trap '[ ${#containers[@]} = 0 ] || buildah rm "${containers[@]}" >/dev/null' EXIT

# The base is Debian 12 with conda-forge's Python. It is kept until either of these scripts or the version changes.
base=build/image-base.tar
if [ ! -f $base ] || [ -n "$(find deploy/container/build-local.sh deploy/interpreter/bundle.py .python-version -newer $base)" ]; then
  mkdir -p build
  mmdebstrap --variant=essential --include=ca-certificates,libstdc++6,netbase,passwd,tzdata \
    --customize-hook='.venv/bin/python deploy/interpreter/bundle.py "$1" /opt/python' \
    --customize-hook='chroot "$1" /opt/python/bin/python3 -m compileall -q -j 0 --invalidation-mode timestamp /opt/python/lib' \
    --customize-hook='chmod -R go-w "$1/opt/python" && ln -s /opt/python/bin/python3 "$1/usr/local/bin"' \
    bookworm build/image-base.new.tar
  mv build/image-base.new.tar $base
fi
containers+=("$(buildah from scratch)")
buildah add --quiet "${containers[0]}" $base /
buildah config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin "${containers[0]}"
buildah commit --quiet "${containers[0]}" localhost/fencepost-base
[ "${1:-}" != --base-only ] || exit 0

buildah build --pull-never --build-arg BASE=localhost/fencepost-base --tag localhost/fencepost \
  --file deploy/container/Containerfile --ignorefile deploy/container/Containerfile.dockerignore "$@" .

containers+=("$(buildah from --pull-never localhost/fencepost)")
buildah run "${containers[1]}" -- sh -ec '
  test "$(id -u)" = 7100
  python3 -c "import ssl, zoneinfo; assert ssl.create_default_context().get_ca_certs(); zoneinfo.ZoneInfo(\"Asia/Tokyo\")"
  cd "$(mktemp -d)"
  fencepost init cluster --voters 1 --host node1=127.0.0.1 --base-port 9100
  export FENCEPOST_CONFIG=cluster/operator.toml
  fencepost runner --config cluster/node1.toml & runner=$!
  fencepost worker --config cluster/worker.toml & worker=$!
  trap "kill $worker $runner; wait" EXIT
  echo "schedule = [{ namespace = \"image\", name = \"test\", every = \"1d\", command.argv = [\"id\"] }]" > job.toml
  timeout 120 sh -c "until fencepost apply -f job.toml; do sleep 1; done"
  timeout 120 fencepost trigger image/test --wait
'
echo "built and tested localhost/fencepost"

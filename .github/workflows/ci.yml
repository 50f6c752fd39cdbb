name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 110
    # The tests need root on Debian 12, and create namespaces and mounts.
    container:
      image: debian:12
      # A worker accepts cgroups as proof only in the host's namespaces, and the tests expect it to.
      # With Docker's default /dev/shm, tests that sync often would fall back to the slower disk.
      options: --privileged --cgroupns=host --pid=host --tmpfs /dev/shm:rw,exec,size=2g
      volumes:
        - /tmp # the test hosts' overlay mounts cannot write to the container's own overlay
    steps:
      - name: Install what the checkout and .ci/install need
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends bzip2 ca-certificates git make procps zstd
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade tests build each release from history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      - name: Gate
        timeout-minutes: 90
        run: .ci/run

      - name: Upload the failing plans and logs
        uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures-${{ github.run_attempt }}
          path: build/failures
          if-no-files-found: ignore

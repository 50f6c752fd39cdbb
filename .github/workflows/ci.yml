name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch: # runs the release check

permissions:
  contents: read

env:
  IS_RELEASE_CHECK: ${{ github.event_name == 'workflow_dispatch' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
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
        if: env.IS_RELEASE_CHECK == 'false'
        timeout-minutes: 90
        run: .ci/run

      # The check can outlast a job. Rerunning the job resumes it from the saved journals.
      - uses: actions/cache/restore@v5
        if: env.IS_RELEASE_CHECK == 'true'
        with:
          path: build/release-check
          key: release-check-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: release-check-${{ github.run_id }}-
      # The runner has only cgroup v2, and the tests' kubelet needs v1. The report lists each test left out.
      - name: Release check without real Kubernetes nodes
        if: env.IS_RELEASE_CHECK == 'true'
        timeout-minutes: 340
        run: make release-check WITHOUT=real_node
      - uses: actions/cache/save@v5
        if: always() && env.IS_RELEASE_CHECK == 'true'
        with:
          path: build/release-check
          key: release-check-${{ github.run_id }}-${{ github.run_attempt }}

      - name: Upload the failing plans and logs
        uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures-${{ github.run_attempt }}
          path: build/failures
          if-no-files-found: ignore

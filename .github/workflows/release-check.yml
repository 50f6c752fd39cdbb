# Runs each part of the release check as a job of its own. Started again on the same files, a part resumes.
name: Release check

on:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        part: [gate, slow, host, exhaustive, exclusive, vm]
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

      # The key names no commit, because the check itself decides which stored results apply.
      - uses: actions/cache/restore@v5
        with:
          path: build/release-check
          key: release-check-${{ matrix.part }}-run-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: release-check-${{ matrix.part }}-run-
      # The runner has only cgroup v2, and the tests' kubelet needs v1. The report lists each test left out.
      - name: Run the part, without real Kubernetes nodes
        timeout-minutes: 340 # leaves time to save the journal
        env:
          PART: ${{ matrix.part }}
        run: make release-check PART="$PART" WITHOUT=real_node
      - uses: actions/cache/save@v5
        if: always()
        with:
          path: build/release-check
          key: release-check-${{ matrix.part }}-run-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Upload the part's result
        uses: actions/upload-artifact@v7
        if: always()
        with:
          name: result-${{ matrix.part }}
          path: build/release-check
          overwrite: true

      - name: Upload the failing plans and logs
        uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures-${{ matrix.part }}-${{ github.run_attempt }}
          path: build/failures
          if-no-files-found: ignore

  report:
    needs: part
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v8
        with:
          pattern: result-*
          merge-multiple: true
          path: build/release-check
      - run: make release-report WITHOUT=real_node

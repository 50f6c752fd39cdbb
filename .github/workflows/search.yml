# Looks for new faults, runs the mutants, and repeats the gate on the newest libraries. A rerun draws other seeds, so its success does not explain an earlier failure.
name: Search

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    strategy:
      fail-fast: false
      matrix:
        part: [model, mutants, storms, seeds, pairs, soak, newest]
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

      - name: Install the programs that the tests need
        timeout-minutes: 20
        run: .ci/install --extended
      # The output is uploaded too: storms and some simulators report a seed instead of a plan.
      - name: Search
        timeout-minutes: 330 # leaves time for the upload
        shell: bash # for pipefail
        env:
          PART: ${{ matrix.part }}
          TEST_WITHOUT: real_node # the runner has only cgroup v2, and the tests' kubelet needs v1
        run: |
          mkdir -p build/failures
          make test-extended PART="$PART" 2>&1 | tee build/failures/output.txt

      - name: Upload the failing plans and logs
        uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures-${{ matrix.part }}-${{ github.run_attempt }}
          path: build/failures
          if-no-files-found: ignore

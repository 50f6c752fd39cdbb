# Publishes a tag. deploy/release/README.md lists what the repository's owner must set up first.
# The two jobs that can publish run no code from the repository or its dependencies.
name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

defaults:
  run:
    shell: bash # for pipefail

jobs:
  python:
    permissions:
      contents: read
    uses: ./.github/workflows/python.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
    container: debian:12 # the oldest Debian that the package supports
    steps:
      - name: Install the build tools
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends bzip2 ca-certificates debhelper git make
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3 # `make deb` needs it too
        with:
          init-shell: none
      - name: Install the project's Python
        run: .ci/install --build-tools
      - name: Check that the tag matches the version
        run: '"$(.ci/python)" deploy/release/check_tag.py "$GITHUB_REF_NAME"'
      - name: Install Helm
        run: micromamba create --yes --quiet --prefix /opt/helm --override-channels --channel conda-forge kubernetes-helm=4
      - run: make dist PYTHON="$(.ci/python)" HELM=/opt/helm/bin/helm
      - run: make test-dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error

  image:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - name: Build the image from the release's wheel
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --tag "fencepost:$version" --file deploy/container/Containerfile .
          test "$(docker run --rm "fencepost:$version" --version)" = "fencepost $version"
          docker save "fencepost:$version" | gzip > "fencepost-image-$version.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: image
          path: fencepost-image-*.tar.gz
          if-no-files-found: error

  # PyPI never accepts a file name twice, so this waits for every build and test.
  pypi:
    needs: [python, build, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write # trusted publishing
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - name: Select the sdist and the wheel
        run: |
          (cd dist && sha256sum --check --strict SHA256SUMS)
          mkdir packages
          cp "dist/fencepost-${GITHUB_REF_NAME#v}.tar.gz" dist/*.whl packages
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: packages

  github:
    needs: pypi
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # creates the release
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - uses: actions/download-artifact@v8
        with:
          name: image
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum --check --strict SHA256SUMS
          sha256sum fencepost-image-*.tar.gz >> SHA256SUMS
          gh release create "$GITHUB_REF_NAME" fencepost* SHA256SUMS --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "Fencepost ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

# A pushed tag vVERSION publishes a release. A run by hand builds and tests the same files, and publishes nothing.
# CONTRIBUTING.md says how to release.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - if: github.ref_type == 'tag'
        run: packaging/release check "$GITHUB_REF_NAME"

  build:
    needs: check
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Debian 12 has an older glibc than the runner, so the packages run on more systems.
    container:
      image: rust:1.100-bookworm
      # The layout of the code samples a cluster with perf. Ubuntu's kernel allows that only with this capability.
      options: --cap-add SYS_ADMIN
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The packages take their dates from git, which refuses a clone that belongs to another user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: packaging/release build target/packages
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ runner.arch }}
          path: target/packages
          if-no-files-found: error
          compression-level: 0

  # These checks create namespaces, which the container of the build may not do.
  test:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/packages
      - run: sudo packaging/test --from target/packages tarball oci container

  # Publishing does not wait for this job: no released file comes from Nix, and nixpkgs changes on its own.
  flake:
    needs: check
    uses: ./.github/workflows/flake.yml

  publish:
    if: github.event_name == 'push'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY: ghcr.io
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: packages-*
          path: target/builds
      - run: packaging/release collect target/packages target/builds/*
      - name: Publish the image and the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          image=$REGISTRY/${GH_REPO,,}
          skopeo login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$GH_TOKEN"
          packaging/release push-image target/packages "$image"
          packaging/release publish target/packages "$image"

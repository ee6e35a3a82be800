# Builds the flake and runs its checks: when its inputs in this repository change, and each week, because nixpkgs
# changes on its own. The release workflow calls this one.
name: Flake

on:
  pull_request:
    paths: [flake.nix, Cargo.lock, packaging/third_party.py, .github/workflows/flake.yml]
  schedule:
    - cron: "43 3 * * 1"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  flake:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: cachix/install-nix-action@630ae543ea3a38a9a4166f03376c02c50f408342 # v31
      - run: packaging/release flake

# The gate for each pull request and each push to main, and the daily checks each night.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 240 || 90 }}
    env:
      SCRIPT: ${{ github.event_name == 'schedule' && '.ci/daily' || '.ci/run' }}
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - run: |
          "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/micromamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/micromamba/bin/micromamba" /usr/local/bin/
      # As root, ./dev installs the system packages that it needs.
      - run: sudo --preserve-env env "PATH=$PATH" "$SCRIPT"
      - if: always() && github.event_name == 'schedule'
        uses: actions/upload-artifact@v6
        with:
          name: daily
          path: |
            bench/history.csv
            target/search

  # A job of its own, so that no dependency's build script runs with the right to push.
  history:
    needs: checks
    if: always() && github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          name: daily
          path: ${{ runner.temp }}/daily
      - run: |
          cp "$RUNNER_TEMP/daily/bench/history.csv" bench/
          git diff --quiet && exit
          git config user.name "github-actions[bot]"
          git config user.email "41898282+github-actions[bot]@users.noreply.github.com"
          git commit --all --message "Append the daily counts"
          git pull --rebase
          git push

# The parts of `make nightly`, which take too long for each commit. They need Go, and oldkafkas also a JVM and Maven.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        target: [benchtests, storm, fuzz, oldkafkas]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
      - uses: actions/setup-go@40f1582b2485089dde7abd97c1529aa768e1baff # v5.6.0
        with:
          go-version-file: go.mod
      - uses: actions/setup-java@cf277c60eb25467037889841efdb72551f06f6c3 # v4.9.1
        if: matrix.target == 'oldkafkas'
        with:
          distribution: temurin
          java-version: "25"
      # Each run gives the storms a hundred new seeds.
      - run: make ${{ matrix.target }} "SEEDS=$((GITHUB_RUN_NUMBER * 100 - 99))-$((GITHUB_RUN_NUMBER * 100))"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: ${{ matrix.target }}
          path: |
            bin/tests
            **/testdata/fuzz
          if-no-files-found: ignore

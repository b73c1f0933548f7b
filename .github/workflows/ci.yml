# Everything that has to pass is in .ci/run, which is the same on any machine. Actions are pinned by commit: a tag may be moved.
name: ci

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }} # A push must not cancel a run of all stages.
  cancel-in-progress: true

jobs:
  stage:
    strategy:
      fail-fast: false
      matrix:
        # A change gets the short tier. A release's tag, each night and a manual start get the stages of `all`, as parallel jobs.
        stage: >-
          ${{ fromJSON((github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch'))
          && '["short"]' || '["cilint", "test", "e2e", "real", "race", "phones", "faults", "lint"]') }}
    runs-on: ubuntu-24.04 # later images have neither conda nor Swift
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with:
          fetch-depth: 0 # A scenario upgrades from the last release, and the phone clients are compared with it.
      - uses: actions/setup-go@40f1582b2485089dde7abd97c1529aa768e1baff # v5.6.0
        with:
          go-version-file: go.mod
          cache: false # Its one key would keep only what the fastest stage has compiled.
      # Real Kafka: a JVM runs it, Maven gets it.
      - uses: actions/setup-java@cf277c60eb25467037889841efdb72551f06f6c3 # v4.9.1
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with:
          node-version: "26"
      - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: ~/.cache/tidewire
          key: tools-${{ matrix.stage }}-${{ hashFiles('testdata/kafka/versions', 'testdata/**/run.sh', 'testdata/**/pom.xml', 'testdata/**/package-lock.json') }}
      - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: |
            ~/.cache/go-build
            ~/.cache/staticcheck
            ~/go/pkg/mod
          key: go-${{ matrix.stage }}-${{ hashFiles('go.mod', 'go.sum') }}
      - run: .ci/run ${{ matrix.stage }}
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: always() && matrix.stage == 'real'
        with:
          name: screenshots
          path: testdata/browser/screenshots
          if-no-files-found: ignore
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: always()
        with:
          name: tests-${{ matrix.stage }}
          path: bin/tests
          if-no-files-found: ignore

  # What .ci/run cannot, because it needs Docker: the demo of docker-compose.yml, also after a node has stopped.
  compose:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
      - run: cp demo.env .env && docker compose up --build --wait
      - name: Wait for the nodes and the page
        run: |
          for address in 8081/readyz 8181/readyz 8281/readyz 8000/; do
            curl --fail --silent --show-error --retry 90 --retry-delay 2 --retry-all-errors --output /dev/null "http://127.0.0.1:$address"
          done
      - name: Use each topic
        timeout-minutes: 5
        run: |
          docker compose exec -T n1 tidectl sub -n 5 '/prices/*'
          docker compose exec -T n1 tidectl sub -state -n 1 '/orders/anna/*'
          docker compose exec -T n1 tidectl sub -n 1 '/my-trades/anna/*' | grep '"trader":"anna"'
          docker compose exec -T n1 tidectl pub /chat '{"from":"ci","text":"hello"}'
          docker compose stop n1
          docker compose exec -T n2 tidectl sub -n 5 '/prices/*'
      - if: failure()
        run: docker compose logs

  # Only a Mac has Apple's WebSocket. On Linux the tests of clients/swift use one of their own.
  swift:
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
      - uses: actions/setup-go@40f1582b2485089dde7abd97c1529aa768e1baff # v5.6.0
        with:
          go-version-file: go.mod
      - run: xcodebuild -scheme Tidewire -destination generic/platform=iOS build
      - run: testdata/phones/swift/run.sh build
      - run: go test ./lab/e2e/phonetest -count 1 -run 'TestScenarios|TestNewcomer'
        env:
          TIDEWIRE_TEST_PHONES: swift

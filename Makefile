# Everything a developer runs. Each target says in its line what it does; `make help ALL=1` lists them.

GO ?= go
# Programs, tests and the programs that tests build are compiled in one way, so nothing is compiled twice; a clone in another folder
# finds it in Go's cache. The race detector alone needs a second way, and cgo.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath
export CGO_ENABLED ?= 0
# Fuzz targets run this long each.
FUZZTIME ?= 10s
# So many of a package's tests run side by side: those against clusters and brokers wait for most of their time.
PARALLEL ?= 4
# Packages at a time. Some wait for brokers and timers; this many keep two processors full, so more would not help.
PACKAGES ?= 6
real kafka: PACKAGES = 4
race quickrace: PACKAGES = 3
race quickrace: PARALLEL = 1
# The race detector compiles everything again, which takes a sixth less time without information for debuggers.
race quickrace: GOFLAGS += -gcflags=all=-dwarf=false
# These build programs. Without information for debuggers, linking takes half the time.
test e2e real kafka race quickrace benchtests oldkafkas blindfuzz: GOFLAGS += -ldflags=-w

.PHONY: help build run test test-all lint fuzz bench microbench clean

# CONTRIBUTING.md opens with the same targets.
EVERYDAY = run build test e2e lint js page test-all
DESCRIBE = sed 's/:.*\#\# /\t/' | expand -t 14

help: ## the targets that a contributor needs (ALL=1 adds the others)
	@for target in $(EVERYDAY); do grep -hE "^$$target:.*## " $(MAKEFILE_LIST); done | $(DESCRIBE)
	@echo
ifdef ALL
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | grep -v $(EVERYDAY:%=-e ^%:) | $(DESCRIBE)
else
	@echo "make help ALL=1 adds the targets for longer tests, measurements and releases."
endif

build: ## the binaries, into ./bin
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/ ./cmd/tidewire ./cmd/tidectl ./cmd/tidewire-demo

.PHONY: fips
fips: ## bin/fips/tidewire and tidectl in FIPS 140-3 mode, with the certified module of Go, and a test of them
	CGO_ENABLED=0 GOFIPS140=certified $(GO) build -trimpath -o bin/fips/ ./cmd/tidewire ./cmd/tidectl
	./bin/fips/tidewire version
	GOFIPS140=certified $(GO) test -run TestFIPS ./cmd/tidewire

# DEMOFLAGS='-client-ports 9080,9180,9280': other ports, and whatever `bin/tidewire-demo -h` lists.
run: ## a three-node cluster with an embedded Kafka and a page: http://127.0.0.1:8080/ (DEMOFLAGS=)
	@echo "Building; the first time this takes some minutes."
	@$(MAKE) --no-print-directory build
	@exec ./bin/tidewire-demo $(DEMOFLAGS)

.PHONY: helpdesk
helpdesk: ## examples/helpdesk with an embedded Kafka and a node: http://127.0.0.1:3000/. Needs Node.js (PORT=)
	@echo "Building; the first time this takes some minutes."
	@GO='$(GO)' examples/helpdesk/build.sh bin
	@exec ./bin/helpdesk $(if $(PORT),-port $(PORT))

# What needs other programs is for `test-all`.
ALONE = TIDEWIRE_TEST_KAFKA=off TIDEWIRE_TEST_NODE=off TIDEWIRE_TEST_BROWSER=off TIDEWIRE_TEST_PROXIES=off \
  TIDEWIRE_TEST_SDKS=off TIDEWIRE_TEST_PYTHON=off TIDEWIRE_TEST_REGISTRY=off TIDEWIRE_TEST_TABLES=off TIDEWIRE_TEST_DEPLOY=off

# These packages run whole nodes or other programs, so `test` leaves them to `e2e`. Go's test cache does not see what another
# program reads, so they run every time.
E2E = ./server/node ./lab/... ./cmd/...
TESTED = $(filter-out ./server/node,$(LONGEST)) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(E2E))" | xargs)

test: $(if $(WITH_E2E),e2e) ## the tests of the packages, which need nothing but Go; a later run repeats only what a change affects
	$(ALONE) GO='$(GO)' testdata/gotest.sh test "$(TESTED)" -timeout 20m -p $(PACKAGES) -parallel $(PARALLEL)
	@echo "Left out: $(if $(WITH_E2E),,end-to-end tests, )real Kafkas, browsers, proxies, SDKs, a schema registry, Debezium, Kubernetes, races and fuzzing. \`make test-all\` runs them."

.PHONY: e2e
e2e: ## the tests with whole nodes that need nothing but Go, and those of the manual and the compose file
	$(ALONE) GO='$(GO)' testdata/gotest.sh e2e "$(E2E)" -count 1 -skip '$(BENCHTESTS)' -timeout 20m -p $(PACKAGES) -parallel $(PARALLEL)

# These take long, and test the scenarios of the benchmarks. `e2e` keeps a bench of a running cluster, and one that starts its own nodes.
BENCHTESTS = ^TestBench(Of(ThisMachine|TheState|Lists|ListsBesideWrites|AFleet|Crowds|MixedCrowds|ReplaysAndSlowLists|PhonesThatWake|ANight|Filters|Compression)|WithTLSAndTokens)$$
.PHONY: benchtests
benchtests: ## the long tests of the benchmarks
	$(ALONE) GO='$(GO)' testdata/gotest.sh benchtests ./lab/bench -count 1 -run '$(BENCHTESTS)' -timeout 20m -parallel $(PARALLEL)

# Kafka 2.8 is the oldest that reports every truncation, and 2.1 the oldest with any support. These tests need nothing of a later one.
OLDKAFKAS ?= 2.8,2.1
OLDKAFKATESTS = ^Test(Kafka(WithZooKeeper|Codecs|Transactions|OffsetsAndRange)|Real(Produce|Group)|PublishesArriveOnceOnEveryNode|PermissionsFromTables)$$
.PHONY: oldkafkas
oldkafkas: ## reading, publishing, rules and a restart with real Kafkas 2.8 and 2.1, which have ZooKeeper (OLDKAFKAS=2.3.1)
	TIDEWIRE_TEST_KAFKA=required TIDEWIRE_TEST_KAFKA_VERSIONS=$(OLDKAFKAS) TIDEWIRE_TEST_EMBEDDED=off GO='$(GO)' \
	  testdata/gotest.sh oldkafkas "./kafkaio ./server/node" -count 1 -run '$(OLDKAFKATESTS)' -timeout 30m -p 1 -parallel $(PARALLEL)

.PHONY: nightly
nightly: benchtests storm fuzz oldkafkas ## what is too long for each commit: benchtests, storm, fuzz and oldkafkas (SEEDS= FUZZTIME=)

# What has no time limits gets what the others leave of the processors.
test-all: e2e ## what `test` leaves out, except `phones` and `nightly`; it is faster after `test` (TESTING.md says what it needs)
	@$(MAKE) --no-print-directory -j2 timed patient
	@$(MAKE) --no-print-directory flaky

.PHONY: flaky
flaky:
	@! grep -h . bin/tests/*.late 2>/dev/null || echo "*** LATE: these ran a second time, because a program did not start in time (bin/tests has what they printed)"

# Not side by side: with the race detector a whole cluster has one thread, and starves beside brokers and browsers.
.PHONY: timed
timed:
	@$(MAKE) --no-print-directory real
	@$(MAKE) --no-print-directory race

.PHONY: patient
patient: # lint, python, blindfuzz and the checksums of modules, for as long as it takes
	@nice -n 19 $(MAKE) --no-print-directory lint python blindfuzz
	nice -n 19 $(GO) mod verify

.PHONY: js
js: ## clients/js: install, build, lint it and the pages' scripts, test; says so and goes on where Node.js is missing, unless TIDEWIRE_TEST_NODE=required
	@if ! command -v node >/dev/null || ! command -v npm >/dev/null; then \
	  echo "NOT RUN: clients/js needs Node.js 26 or newer and npm"; \
	  [ "$$TIDEWIRE_TEST_NODE" != required ]; \
	else cd clients/js && npm ci --prefer-offline --ignore-scripts && npm test && node_modules/.bin/tsc -p ../../testdata/browser/tsconfig.my-orders-react.json; fi

.PHONY: installers
installers: ## installs clients/js from a packed file and from git, as its README says, with the newest npm and pnpm, which it downloads
	testdata/installers.sh

.PHONY: python
python: ## ruff and mypy on examples/backends; says so and goes on where they cannot be installed, unless TIDEWIRE_TEST_PYTHON=required
	@if testdata/backends/run.sh >/dev/null; then testdata/backends/run.sh lint; else \
	  echo "*** NOT RUN: the backend in Python and its linters, which cannot be installed (see TESTING.md)"; \
	  [ "$$TIDEWIRE_TEST_PYTHON" != required ]; fi

# In the repository, so that `make run` needs Go alone; a test of clients/js fails while it is not up to date.
.PHONY: page
page: ## the client in the demo's page, built from clients/js: commit it
	cd clients/js && npm ci --prefer-offline && npm run page

lint: quicklint ## gofmt, go vet, staticcheck, licences, and that all compiles for macOS
	GOOS=darwin GOARCH=arm64 $(GO) build ./...

# With this GOGC the linters need a fifth less CPU, and staticcheck takes 1.5 GB instead of 0.5.
.PHONY: quicklint
quicklint: licences ## `lint` without the build for macOS, which compiles everything again
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$unformatted" ]; then echo "gofmt:" $$unformatted; exit 1; fi
	GOGC=400 $(GO) vet ./...
	GOGC=400 $(GO) tool staticcheck ./...

.PHONY: cilint
cilint: ## actionlint on GitHub's workflows, and shellcheck on .ci; both must be installed
	actionlint
	shellcheck .ci/*

.PHONY: missing
missing:
	@[ -x /usr/bin/chromium-headless-shell ] || [ -x /usr/bin/chromium ] || [ -n "$$TIDEWIRE_TEST_BROWSER" ] || echo "*** NOT RUN: the tests in a real browser: there is no Chromium (see TESTING.md)"
	@{ command -v firefox-esr || command -v firefox; } >/dev/null && command -v WebKitWebDriver >/dev/null && command -v Xvfb >/dev/null || \
	  echo "*** NOT RUN: the tests in Firefox or WebKit: a program is missing (see TESTING.md)"
	@[ -x /usr/sbin/nginx ] && [ -x /usr/sbin/haproxy ] || [ -n "$$TIDEWIRE_TEST_PROXIES" ] || echo "*** NOT RUN: the tests behind real proxies: there is no nginx or no HAProxy (see TESTING.md)"
	@[ -n "$$TIDEWIRE_TEST_DEPLOY" ] || for program in helm kube-apiserver promtool; do command -v $$program >/dev/null || \
	  echo "*** NOT RUN: some tests of chart and alarms: there is no $$program (see TESTING.md)"; done
	@[ -n "$$TIDEWIRE_TEST_SDKS" ] || for sdk in js go python java; do testdata/centrifuge/run.sh $$sdk >/dev/null 2>&1 || \
	  echo "*** NOT RUN: the tests with the Centrifuge SDK for $$sdk, which cannot be installed (see TESTING.md)"; done
	@[ -n "$$TIDEWIRE_TEST_SDKS" ] || for library in libwebsockets libcurl; do testdata/libraries/run.sh $$library >/dev/null 2>&1 || \
	  echo "*** NOT RUN: the tests with $$library, which cannot be installed (see TESTING.md)"; done
	@[ -n "$$TIDEWIRE_TEST_SDKS" ] || for library in django jjwt; do testdata/logins/run.sh $$library >/dev/null 2>&1 || \
	  echo "*** NOT RUN: the test with tokens of $$library, which cannot be installed (see TESTING.md)"; done
	@[ -n "$$TIDEWIRE_TEST_REGISTRY" ] || testdata/registry/run.sh >/dev/null 2>&1 || \
	  echo "*** NOT RUN: the tests with a schema registry, which cannot be installed (see TESTING.md)"
	@[ -n "$$TIDEWIRE_TEST_REGISTRY" ] || testdata/serializers/run.sh >/dev/null 2>&1 || \
	  echo "*** NOT RUN: the comparison with Python's serializers, which cannot be installed (see TESTING.md)"
	@[ -n "$$TIDEWIRE_TEST_TABLES" ] || testdata/tables/run.sh >/dev/null 2>&1 || \
	  echo "*** NOT RUN: the tests with Debezium and Kafka Streams, which cannot be installed (see TESTING.md)"

# Packages with tests that start other programs. They begin with the longest, so that no processor is idle at the end.
# Only kafkatest is before them: on a new machine, it leaves an archive of classes with which brokers start twice as fast.
REAL = ./kafkaio/kafkatest ./kafkaio ./lab/e2e/browsertest ./lab/e2e/jstest ./server/node ./lab/e2e/sdktest ./lab/e2e/tabletest ./lab/e2e/... \
  ./cmd/tidewire ./lab/verify
TEST_REAL = TIDEWIRE_TEST_EMBEDDED=off GO='$(GO)' testdata/gotest.sh real "$(1)" $$(testdata/skipped.sh) -count 1 -timeout 30m -p $(PACKAGES) -parallel $(PARALLEL)

.PHONY: real
real: js missing ## tests with real Kafkas, browsers, proxies, SDKs, a registry and Kubernetes, where they are installed
	$(call TEST_REAL,$(REAL))

.PHONY: kafka
kafka: ## the part of `real` that tests the server with a real Kafka, and with no browser, proxy or SDK
	$(call TEST_REAL,$(filter-out ./lab/e2e/%,$(REAL)))

# A language is a folder with a run.sh (testdata/phones/README.md). The tests mostly wait, so all run side by side.
PHONES ?= $(patsubst testdata/phones/%/run.sh,%,$(wildcard testdata/phones/*/run.sh))
.PHONY: phones phones-built
phones: GOFLAGS += -ldflags=-w
phones: phones-built ## the clients for phones: installs their toolchains, lints them, and tests them with a real Kafka (PHONES=dart RUN=TestScenarios)
	TIDEWIRE_TEST_PHONES='$(PHONES)' TIDEWIRE_TEST_KAFKA=required GO='$(GO)' testdata/gotest.sh phones ./lab/e2e/phonetest -count 1 -timeout 30m -parallel 16 -run '$(RUN)'
	@sed -n 's/.*FIGURE \(.*\)\\n".*/\1/p' bin/tests/phones.json

phones-built: # one after the other they check for room and install; then they build side by side
	@for language in $(PHONES); do testdata/phones/$$language/run.sh install || exit; done
	@printf '%s\n' $(PHONES) | xargs -P 3 -I % env testdata/phones/%/run.sh build-if-changed

.PHONY: apk
apk: ## a shrunk, signed APK of examples/android, without Android's SDK
	@testdata/phones/kotlin/run.sh apk

# The race detector runs every package except these. A new package is raced until somebody gives a reason here.
# They compute for long on one goroutine, ten times longer with the detector. Their users' tests race them.
UNRACED = ./bridge/internal/ledger ./server/config ./internal/jsontext ./bridge/internal/state/keytree ./kafkaio/internal/recordbatch \
  ./bridge/internal/state/keyindex ./replication/election ./wsedge/auth ./wsedge/filter
# They test and measure nodes from outside. What they start is built without the detector, or is raced in its own package.
UNRACED += ./lab/% ./kafkaio/kafkatest
# They run whole nodes, as ./server/node does, and would take as long again.
UNRACED += ./cmd/%

# The packages with a test file that has this expression.
WITH = $(sort $(patsubst %/,./%,$(dir $(shell git grep -l --untracked '$(1)' -- '*_test.go' ':!:testdata'))))

# On one processor: timers in virtual time share one context of the detector, and two that fire at the same moment crash it
# (https://go.dev/issue/78156). It finds races from the order of accesses, so it needs no second one.
# One test at a time: one that waits in real time would starve beside those that compute in virtual time.
# `test` and `e2e` run all usual seeds of a storm, so this runs one of them, which the commit selects.
RACESEEDS ?= commit:$(shell git rev-parse HEAD)
TEST_RACE = $(ALONE) TIDEWIRE_TEST_STORM=$(RACESEEDS) RAPID_CHECKS=10 CGO_ENABLED=1 GO='$(GO)' testdata/gotest.sh race "$(1)" -race -cpu 1 -timeout 45m -p $(PACKAGES) -parallel $(PARALLEL)
.PHONY: race
race: ## the tests of `test` and of whole nodes again, with the race detector; with fewer seeds and records (RACESEEDS=2)
	$(call TEST_RACE,$(filter-out $(UNRACED),$(LONGEST) $(call WITH,^func Test)))

# The detector has found races in these packages, or they schedule the work of those. Add the next one, if `.ci/run` then still takes at most 30 minutes.
QUICKRACE = ./wsedge ./wsedge/delivery ./wsedge/internal/past ./internal/sched ./internal/waitctx ./clients/go
.PHONY: quickrace
quickrace: ## the part of `race` with the packages in which it has found races
	$(call TEST_RACE,$(QUICKRACE))

# They begin first, so that no processor is idle while the last of them ends.
LONGEST = ./server/node ./bridge/internal/state ./wsedge ./wsedge/delivery ./replication ./kafkaio

# PACKAGE TARGET, a line for each.
FUZZED = git grep -o '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go' | sed 's|^|./|; s|/[^/]*:func | |'

# What looks at coverage compiles everything again, so that is built first, one package after the other.
fuzz: ## each fuzz target for FUZZTIME, guided by what its inputs reach
	@for pkg in $$($(FUZZED) | cut -d' ' -f1 | sort -u); do $(GO) test -c -fuzz . -o /dev/null $$pkg || exit 1; done
	@$(FUZZED) | GO='$(GO)' xargs -P 4 -L 1 sh -c 'exec testdata/fuzz.sh $$0 $$1 $(FUZZTIME)'

.PHONY: blindfuzz
blindfuzz: ## each fuzz target for two seconds, with inputs at random: a `make fuzz` that compiles nothing again
	@rm -rf bin/fuzz; mkdir -p bin/fuzz; $(GO) test -c -vet=off -o bin/fuzz/ $$($(FUZZED) | cut -d' ' -f1 | sort -u)
	@$(FUZZED) | GO='$(GO)' xargs -P 2 -L 1 sh -c 'exec testdata/fuzz.sh $$0 $$1 2s blind'

microbench: ## the benchmarks of the packages
	$(GO) test -run '^$$' -bench . -benchmem $(call WITH,^func Benchmark)

# What `make bench` passes on when given: SCENARIO='fanout-.*', RUNS=5, DURATION=30s, DOC=bin/bench.md, JSON=bench.json, KAFKA=3.9,
# CENTRIFUGO=path/of/its/program, BASELINES=1 to measure the last release too; and BENCHFLAGS for any other flag of `tidectl bench` (`bin/tidectl bench -h`).
bench: $(if $(BASELINES),old) ## measures Tidewire beside a bare writer and Centrifugo, with a real Kafka (SCENARIO= RUNS= DURATION= CENTRIFUGO= DOC= JSON=)
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/ ./cmd/tidewire ./cmd/tidectl ./lab/bench/benchkafka
	@exec $(if $(filter million clients-150000 mobile,$(SCENARIO)),$(OWN_NETWORK)) ./bin/tidectl bench -local $(DEFAULTS_$(SCENARIO_GROUP)) \
	  $(if $(BASELINES),-old bin/tidewire-$(OLD) -previous bin/tidewire-$(OLD)) $(if $(CENTRIFUGO),-centrifugo '$(CENTRIFUGO)') \
	  $(if $(SCENARIO),-scenario '$(SCENARIO)') $(if $(RUNS),-runs $(RUNS)) $(if $(DURATION),-duration $(DURATION)) \
	  $(if $(DOC),-doc $(DOC)) $(if $(JSON),-json $(JSON)) $(if $(KAFKA),-kafka-version $(KAFKA)) $(BENCHFLAGS)

SCENARIO_GROUP = $(firstword $(subst -, ,$(SCENARIO)))
# A backlog on a slow link needs this long to show.
DEFAULTS_mobile = $(call UNLESS_GIVEN,-warmup,15s) $(if $(DURATION),,-duration 30s)
DEFAULTS_wake = $(call UNLESS_GIVEN,-cluster-size,1) $(call UNLESS_GIVEN,-records,2000000)
# Records are packed when they are a minute old.
DEFAULTS_night = $(DEFAULTS_wake) $(call UNLESS_GIVEN,-warmup,65s) $(call UNLESS_GIVEN,-cache-bytes,1073741824)
UNLESS_GIVEN = $(if $(filter $1,$(BENCHFLAGS)),,$1 $2)

# Where Docker runs, the kernel tracks connections, and only 262,144 of them. It does not in a new network namespace.
OWN_NETWORK = unshare --net --map-root-user sh -c 'ip link set lo up && exec "$$@"' sh

# Kafka needs Java's full compiler here. With only the quick one, its CPU limits both servers.
.PHONY: charts
charts: ## measures beside Centrifugo and PostgreSQL for about half an hour, and draws five charts into docs/charts (CENTRIFUGO=)
	@test -x '$(CENTRIFUGO)' || { echo 'the charts compare with Centrifugo: give the path of its program, as in CENTRIFUGO=../centrifugo'; exit 1; }
	@ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || command -v initdb >/dev/null || { echo 'the charts compare lists with PostgreSQL: install its server, with pgbench'; exit 1; }
	mkdir -p bin/charts
	$(MAKE) bench JSON=bin/charts/three.json SCENARIO='crowds-(plain|p256)|peer-200' DURATION=6s BENCHFLAGS='$(CHARTED)'
	$(MAKE) bench JSON=bin/charts/three-max.json SCENARIO=peer-max DURATION=4s BENCHFLAGS='$(CHARTED)'
	$(MAKE) bench JSON=bin/charts/one.json SCENARIO='peer-(5000|max)|fanout-max|lists' DURATION=4s BENCHFLAGS='$(CHARTED) -cluster-size 1 -env TIDEWIRE_GROUPS=3'
	$(MAKE) bench JSON=bin/charts/wake.json SCENARIO='wake-(cached|2ms-phones)-(lone|16)' DURATION=3s BENCHFLAGS='$(CHARTED)'
	$(MAKE) bench JSON=bin/charts/links.json SCENARIO=mobile BENCHFLAGS="-links '^(100k|1m|5m-loss|20m-slows|50m-batch4)/cubic/direct'"
	$(GO) run ./lab/bench/benchcharts docs/charts $(patsubst %,bin/charts/%.json,three three-max one wake links)
CHARTED = -servers tidewire,centrifugo -warmup 1s

.PHONY: traffic
traffic: ## bytes and requests at a real broker, of a node beside Kafka's Java consumer: six minutes (DURATION=30s)
	TIDEWIRE_TEST_TRAFFIC=$(or $(DURATION),30s) $(GO) test ./server/node -count 1 -v -timeout 0 -run '^TestTrafficBesideJava$$'

# In virtual time, and mostly computation. A folder in memory makes it twice as fast: TMPDIR=/dev/shm.
SEEDS ?= 1-100
.PHONY: storm
storm: ## a whole cluster in virtual time, with faults that seeds choose (SEEDS=1-1000)
	TIDEWIRE_TEST_STORM=$(SEEDS) $(GO) test ./replication ./bridge ./bridge/internal/dedup ./server/node -run '^TestStorm(Of[A-Za-z]+)?$$' -count 1 -timeout 0

.PHONY: failover
failover: ## kills a real Kafka under load, and moves a cluster to the mirror that MirrorMaker 2 has made, as docs/failover.md says
	testdata/kafka/mirrormaker.sh
	TIDEWIRE_TEST_MIRRORMAKER=on TIDEWIRE_TEST_KAFKA=required $(GO) test ./server/node -count 1 -v -timeout 15m -run '^TestFailoverWithMirrorMaker$$'

# RECORD=1 writes the events of MySQL and MongoDB again, which `make test` replays.
DATABASES ?= postgres mysql mongodb
.PHONY: tables
tables: ## generated tables through the real Debezium, judged by PostgreSQL, MySQL and MongoDB (DATABASES=mysql SEED=7 RECORD=1)
	TIDEWIRE_TEST_DATABASES='$(DATABASES)' TIDEWIRE_TEST_TABLES_SEED=$(SEED) TIDEWIRE_TEST_TABLES=required TIDEWIRE_TEST_KAFKA=required \
	  $(GO) test ./lab/e2e/tabletest -count 1 -v -timeout 30m -run '^TestDatabases$$' $(if $(RECORD),-update)

# What `make faults` passes on when given: SOAK=2h, SEED=7, SCENARIO=kill-.*, SLICE=3m, DOC=lab/faults/faults.md, KAFKA=3.9
.PHONY: faults
faults: old ## breaks a cluster of real processes and judges what clients saw (SCENARIO= SEED= SOAK= SLICE= DOC=)
	@$(if $(SLICE),:,for commit in $(OLDEST) $(TOO_OLD); do $(MAKE) --no-print-directory old OLD=$$commit || exit; done)
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-X $(VERSION)=$(shell git describe --always --dirty --abbrev=12 2>/dev/null)' -o bin/ ./cmd/tidewire ./cmd/tidewire-faults
	@exec ./bin/tidewire-faults $(if $(SEED),-seed $(SEED)) $(if $(SCENARIO),-scenario '$(SCENARIO)') $(if $(SOAK),-soak $(SOAK)) \
	  $(if $(SLICE),-slice $(SLICE)) $(if $(DOC),-o $(DOC)) $(if $(KAFKA),-kafka $(KAFKA)) -old bin/tidewire-$(OLD) -too-old bin/tidewire-$(TOO_OLD) -oldest bin/tidewire-$(OLDEST)

# What `make abuse` passes on when given: ATTACK='half-open|pings', FOR=15s (each), QUIET=30s, DOC=abuse.md, JSON=abuse.json, KAFKA=3.9;
# and ABUSEFLAGS for any other flag of tidewire-faults (`bin/tidewire-faults -h`).
.PHONY: abuse
abuse: ## the scenarios of `faults` that attack a cluster while it serves honest clients: ten minutes (ATTACK= FOR= QUIET= DOC= JSON=)
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/ ./cmd/tidewire ./cmd/tidewire-faults
	@exec ./bin/tidewire-faults -attack '$(or $(ATTACK),.*)' $(if $(FOR),-for $(FOR)) $(if $(QUIET),-quiet $(QUIET)) \
	  $(if $(DOC),-o $(DOC)) $(if $(JSON),-json $(JSON)) $(if $(KAFKA),-kafka $(KAFKA)) $(ABUSEFLAGS)

VERSION = github.com/tidewire/tidewire/server/version.release

# The commits from which scenarios upgrade. OLD is the last release, 0.12.0, TOO_OLD the one before it, and OLDEST 0.1.0.
# A SLICE needs only OLD. `.ci/run` tests the phone clients that differ from OLD.
OLD ?= 6b83ff7c
TOO_OLD = a9cf2de5
OLDEST = 1add8f4dbd05
.PHONY: old
old:
	@test -e bin/tidewire-$(OLD) || { git cat-file -e '$(OLD)^{commit}' 2>/dev/null || { \
	  echo "commit $(OLD) is not in this clone: the scenario that upgrades from it will not be run"; exit 0; } && \
	  src=$$(mktemp -d) && git archive $(OLD) | tar -x -C $$src && mkdir -p bin && out=$$PWD/bin/tidewire-$(OLD) && \
	  (cd $$src && CGO_ENABLED=0 $(GO) build -trimpath -o $$out ./cmd/tidewire); status=$$?; rm -rf $$src; exit $$status; }

# The pinned scanner is fetched like any module. Without its database, which is on the Internet, nothing was looked at: that is
# said, and is no failure.
VULNCHECK ?= golang.org/x/vuln/cmd/govulncheck@v1.11.0
.PHONY: vuln
vuln: ## known vulnerabilities in what we call (govulncheck); says so and goes on where its database cannot be reached
	@out=$$($(GO) run $(VULNCHECK) ./... 2>&1); status=$$?; echo "$$out"; \
	  if [ $$status -ne 0 ] && echo "$$out" | grep -Eq 'fetching vulnerabilities: |golang.org/x/vuln.*(dial tcp|no such host|module lookup disabled|Forbidden|i/o timeout)'; then \
	    echo "*** NOT CHECKED: the scanner or its database cannot be reached from here"; status=0; fi; exit $$status

.PHONY: licences
licences: ## the modules that everything is made of, with their licences; fails on one that is unknown or that we may not ship
	@$(GO) run ./lab/licences

# As the Dockerfile builds them. The version is part of the bytes: RELEASED=v1.2.3 for those of a release.
RELEASE = -trimpath -buildvcs=false -ldflags '-s -w -X github.com/tidewire/tidewire/server/version.release=$(RELEASED)'
RELEASED ?=
PROGRAMS ?= ./cmd/tidewire ./cmd/tidectl
.PHONY: programs
programs: # into the folder TO, for GOOS and GOARCH
	CGO_ENABLED=0 $(GO) build $(RELEASE) -o $(TO)/ $(PROGRAMS)

# PLATFORMS=linux/amd64 makes fewer, and so does PACKAGERS=deb, or PACKAGERS= for neither deb nor rpm.
.PHONY: release
release: ## a release of this source, into bin/release: archives, deb, rpm, the packed clients/js, the jar of clients/kotlin, SBOM and checksums. A tag must match server/version (PLATFORMS=)
	@deploy/release/build.sh

.PHONY: image
image: ## builds the Dockerfile and runs a node from its image, with buildah in a chroot: needs root, and no Docker
	TIDEWIRE_TEST_DEPLOY=image $(GO) test -count=1 -timeout 20m -run '^TestImage$$' ./lab/e2e/installtest

.PHONY: debian
debian: ## installs the deb package on a new Debian with systemd, in namespaces: needs root and mmdebstrap
	TIDEWIRE_TEST_DEPLOY=package $(GO) test -count=1 -timeout 20m -run '^TestDebianPackage$$' ./lab/e2e/installtest

.PHONY: reproducible
reproducible: ## builds the programs twice, from copies of the tree in two directories with caches of their own, and compares the bytes (RELEASED=)
	@set -e; tmp=$$(mktemp -d); trap 'rm -rf "$$tmp"' EXIT; \
	for n in 1 2/another/folder; do \
	  mkdir -p $$tmp/src$$n $$tmp/out$$n; git ls-files -z | xargs -0 tar -cf - | tar -xf - -C $$tmp/src$$n; \
	  (cd $$tmp/src$$n && GOFLAGS= GOCACHE=$$tmp/cache$$n CGO_ENABLED=0 $(GO) build $(RELEASE) -o $$tmp/out$$n/ $(PROGRAMS)); \
	done; \
	for f in $$tmp/out1/*; do cmp $$f $$tmp/out2/another/folder/$$(basename $$f); done; \
	$(GO) version; cd $$tmp/out1 && sha256sum *

clean: ## what build made
	rm -rf bin dist react tanstack-db clients/js/dist clients/js/node_modules

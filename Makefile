# make build   the binary, bin/isergate
# make build-verbs  the same with support for RDMA adapters; needs gcc and the headers of rdma-core
# make dist    debs, rpms and tarballs for ARCHES="amd64 arm64", and the platform drivers, in dist/
# make check   lint and the fast tests; needs no root, packages or guest
# make test    installs what it needs (Debian, Ubuntu), then tests every package, two simulated sites and the real binary
# make test-rest   the other default tests: scenarios, further seeds, slow tests and most end-to-end tests
# make test-smoke  a short sample of test-system; .ci/run runs test, test-rest, lint and this
# make test-system  as root, installs and tests the rest: the guest, Ceph, the browser, drivers, packages, upgrades and the race detector
# make lint    formatting, go.mod, vet, staticcheck, ShellCheck, the released Go API, and the tools in .ci
# make docs    regenerates the lists of commands, routes and volume settings
# make dashboard rebuilds the dashboard's bundle; needs Node.js
# make test-long, test-lab, test-models, test-releases, test-soak  the tiers that test and test-system leave out
# make qualify  the long tests that a release needs, with one table; PARTS="models fuzz" runs other parts
# make test-race  all fast tests under the race detector
# make test-race-sites  only the scenarios and simulated sites under the race detector
# make lab      a shell in a guest with the kernel's initiator, and a gateway for it
# make fuzz    each fuzz target for FUZZTIME=2m
# make bench   one round of I/O beside Ceph and the last release, in about 25 minutes; BENCHFLAGS=-help lists the options
# make figures measures three rounds in about two hours, and rewrites the figures in the manual and the README
# make bench-adapter  one round of iSER on a stand-in for an RDMA adapter, beside tgt and the last release, in four minutes
# make figures-adapter  three such rounds, which rewrite their tables in the manual
# make reference-site  simulates the reference site, and rewrites its bill there, in over an hour
# make reference-locks only its versions and locks, in about ten minutes
# make reference-reads only its reads, in about four minutes
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:

# One way to build, but for the race detector: what one step has compiled the next ones need not.
export CGO_ENABLED := 0
# The tags let the verbs build share those packages too.
export GOFLAGS := -trimpath -tags=netgo,osusergo $(GOFLAGS)

.PHONY: build build-verbs check dashboard dist docs test lint fuzz install bench bench-quick lab
.PHONY: test-rest ci-rest test-smoke test-race-sites
.PHONY: install-quick test-system test-long test-lab test-models test-releases test-soak test-race qualify

build:
	go build -o bin/isergate ./cmd/isergate

build-verbs:
	CGO_ENABLED=1 go build -tags verbs,netgo,osusergo -o bin/isergate ./cmd/isergate

dist:
	rm -rf dist
	deploy/dist

LINT_STEPS := lint api tools lint-system
REST_STEPS := e2e scenarios slow seeds programs
SMOKE_STEPS := race-core kernel smoke web drivers

check:
	.ci/test compile short $(LINT_STEPS)

# A missing initiator or S3 server is a failure here. The longest steps start first.
test: install-quick
	ISERGATE_REQUIRE_ALL=1 .ci/test compile unit main disk site

test-rest: install-quick
	ISERGATE_REQUIRE_ALL=1 .ci/test compile $(REST_STEPS)

test-smoke:
	.ci/install smoke
	ISERGATE_REQUIRE_ALL=1 .ci/test $(SMOKE_STEPS)

# For .ci/run. In one call, no core idles between the three groups. lint uses the time that e2e leaves.
ci-rest:
	.ci/test e2e lint $(filter-out e2e lint,$(SMOKE_STEPS) $(REST_STEPS) $(LINT_STEPS))

SYSTEM_STEPS := system race guest race-e2e bench web drivers lint-system
test-system: install
	ISERGATE_REQUIRE_ALL=1 .ci/test $(SYSTEM_STEPS)

docs:
	go test -count=1 -vet=off ./cmd/isergate/internal/commands ./gateway/api ./gateway/internal/settings -run TestReferenceIsCurrent -update-reference

web := gateway/internal/dashboard/web

$(web)/node_modules: $(web)/package-lock.json
	npm --prefix $(web) ci --ignore-scripts --no-audit --no-fund
	touch $@

dashboard: $(web)/node_modules
	npm --prefix $(web) run build

install-quick:
	.ci/install quick

install:
	.ci/install

lint:
	.ci/test $(LINT_STEPS)

# The guest's 10.0.2.2:3260 is this machine's 127.0.0.1:3260, where the gateway listens.
lab: build
	@dir=$$(mktemp -d)
	bin/isergate serve --demo --data-dir "$$dir/data" --portal 127.0.0.1:3260,advertise=10.0.2.2:3260 >"$$dir/log" 2>&1 &
	serve=$$!
	trap 'kill $$serve 2>/dev/null && wait; rm -rf "$$dir"' EXIT
	export ISERGATE_API="unix:$$dir/data/api.sock"
	until bin/isergate status 2>/dev/null; do
		kill -0 $$serve 2>/dev/null || { echo "make lab: the gateway has ended; its log:"; cat "$$dir/log"; exit 1; } >&2
		sleep 0.2
	done
	echo "The gateway, from another terminal here: export ISERGATE_API=$$ISERGATE_API; its log: $$dir/log. Both are deleted at the end."
	go run ./iser/lab/cmd shell

test-long test-lab test-models test-releases: install
	.ci/test $(@:test-%=%)

test-soak: install
	.ci/soak

test-race: install
	ISERGATE_REQUIRE_ALL=1 .ci/test race-all

test-race-sites: install
	ISERGATE_REQUIRE_ALL=1 .ci/test race-sites

qualify: install
	go run ./.ci/qualify $(PARTS)

fuzz:
	.ci/fuzz

LAST_RELEASE = $$(awk 'END { print $$2 }' internal/testtier/releases.txt)
BENCH = go run ./cmd/isergate-bench -dir /var/tmp -fio "$$(cmd/isergate-bench/build-fio)" -against "$$(.ci/release $(LAST_RELEASE))"
BENCH_ADAPTER = go run ./cmd/isergate-bench -parts adapter -dir /var/tmp -against "$$(.ci/release $(LAST_RELEASE) verbs)"

.PHONY: install-bench
install-bench:
	.ci/install bench
	cmd/isergate-bench/build-fio

# As root, for tgtd. Nothing else should run on the machine.
bench: build
	$(BENCH) $(BENCHFLAGS)

# Likewise. Rewrites the figures in docs/reference/performance.md and the README.
# Results that are saved in FIGURES are not measured again.
FIGURES ?= bin/figures/$(shell git rev-parse --short HEAD)
.PHONY: figures
figures: build
	$(BENCH) -figures $(FIGURES) -rounds 3 $(BENCHFLAGS)

.PHONY: bench-adapter figures-adapter
bench-adapter: build-verbs
	$(BENCH_ADAPTER) $(BENCHFLAGS)

figures-adapter: build-verbs
	$(BENCH_ADAPTER) -figures $(FIGURES) -rounds 3 $(BENCHFLAGS)

.PHONY: reference-site reference-reads reference-locks
reference-locks:
	ISERGATE_SOAK=1 go test -v -timeout 0 -run 'ReferenceSiteLocks|ManualHasTheReferenceSite' ./gateway/internal/modeltest -rewrite

reference-reads:
	ISERGATE_SOAK=1 go test -v -timeout 0 -run 'ReferenceSiteReads|ManualHasTheReferenceSite' ./gateway/internal/modeltest -rewrite

reference-site:
	ISERGATE_SOAK=1 go test -v -timeout 0 -run ReferenceSite ./gateway/internal/modeltest -rewrite

# A few minutes, for whoever changed something: says what broke, not how fast it is.
bench-quick: build
	$(BENCH) -quick $(BENCHFLAGS)

# make build   the binary, bin/isergate
# make dist    debs, rpms and tarballs for ARCHES="amd64 arm64", in dist/
# make test    installs what the tests need (Debian, Ubuntu), then runs all of them
# make lint    formatting, go.mod, vet, staticcheck, and whether .ci/mutants still fits the code
# make docs    regenerates docs/cli.md from the help text
# make soak    power cuts, kill -9, faults of disks and of the object store, longer
# make lab      a shell in a guest with the kernel's initiator, and a gateway for it
# make lab-test the kernel's initiator against the gateway over TCP and iSER, every check; the packages
# make fuzz    each fuzz target for FUZZTIME=2m
# make bench   figures beside a peer and the raw limits, in about nine minutes: BENCHFLAGS="-rounds 5 -json FILE -markdown docs/performance.md"
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:

CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/isergate
STATICCHECK := $(CACHE)/staticcheck-$(shell sed -n 's|^require honnef.co/go/tools v||p' .ci/tools/go.mod)

# One way to build, but for the race detector: what one step has compiled the next ones need not.
export CGO_ENABLED := 0
export GOFLAGS := -trimpath $(GOFLAGS)

.PHONY: build dist docs test lint unit race fuzz install bench bench-quick soak lab lab-test

build:
	go build -o bin/isergate ./cmd/isergate

dist:
	rm -rf dist
	deploy/dist

# One step after another, each with its output: the first that fails ends the run.
test:
	.ci/install
	$(MAKE) --no-print-directory lint
	$(MAKE) --no-print-directory build
	$(MAKE) --no-print-directory unit
	$(MAKE) --no-print-directory race

docs:
	go test -count=1 -vet=off ./cmd/isergate -run TestReferenceIsCurrent -update-reference

install:
	.ci/install

lint: $(STATICCHECK)
	unformatted=$$(gofmt -l .)
	[ -z "$$unformatted" ] || { echo "not formatted by gofmt: $$unformatted" >&2; exit 1; }
	go mod tidy -diff
	go vet ./... ./.ci/mutants # ./... leaves out directories that begin with a dot
	$(STATICCHECK) ./... ./.ci/mutants
	go run ./.ci/mutants -check

$(STATICCHECK):
	.ci/install

# Everything, real initiators and S3 servers included; lint has vetted it. A missing one is a failure here. The kernel's initiator, in one guest after all else, would take half of the time: it goes beside the rest, of which cmd/isergate takes longest and is first.
unit:
	export ISERGATE_REQUIRE_ALL=1
	go test -count=1 -vet=off -timeout 20m -run '^TestLinux$$' ./cmd/isergate/internal/e2e &
	linux=$$!
	go test -count=1 -vet=off -timeout 20m -skip '^TestLinux$$' ./cmd/isergate/internal/e2e ./... || failed=true
	wait $$linux
	[ -z "$${failed-}" ]

# The same under the race detector, without the slowest servers, the long runs, and the measurements.
race:
	packages=$$(go list ./... | grep -v /cmd/isergate-bench)
	CGO_ENABLED=1 go test -count=1 -vet=off -race -short -timeout 20m -p $$(($$(nproc) + 1)) ./cmd/isergate/internal/e2e $$packages # which waits most of its time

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

lab-test: install
	ISERGATE_REQUIRE_ALL=1 ISERGATE_LONG=1 go test -count=1 -v -timeout 60m -run 'TestLinux|TestDist|TestGuest|TestKernelAlone' ./cmd/isergate/internal/e2e ./iser/lab

fuzz:
	.ci/fuzz

# Two hours and some minutes; each part by itself with .ci/soak PART. MINUTES, ROUNDS and SEEDS say how much.
soak: install
	.ci/soak

# As root, for tgtd. Nothing else should run on the machine.
bench: build
	go run ./cmd/isergate-bench $(BENCHFLAGS)

# Less than a minute, for whoever changed something: says what broke, not how fast it is.
bench-quick: build
	go run ./cmd/isergate-bench -quick $(BENCHFLAGS)

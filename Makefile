# tarn: `make help` lists the targets.
SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help
MAKEFLAGS += --warn-undefined-variables --no-builtin-rules --no-print-directory

# Building, vet, lint and tests use the same flags, so that they share one compilation.
export CGO_ENABLED := 0
export GOFLAGS := $(shell go env GOFLAGS 2>/dev/null) -trimpath

# Pinned tools. They live in .tools/bin and never in go.mod.
BUF_VERSION         := v1.76.0
OPENAPI_VERSION     := v2.35.0
PROTOC_GEN_GO       := v1.36.12
PROTOC_GEN_CONNECT  := v1.21.1
STATICCHECK_VERSION := v0.8.2
GOTESTSUM_VERSION   := v1.13.0
GOVULNCHECK_VERSION := v1.11.0
ACTIONLINT_VERSION  := v1.7.12
TOOLS := $(CURDIR)/.tools/bin
TARN  := bin/tarn

# KEEP=1 leaves the demo's cluster running; SCRAPE=dir saves every /metrics of it;
# STORAGE=zfs gives its hosts real pools, as root (packages: see deploy/README.md);
# PACE=10 makes all its times ten times as long, for slow machines;
# FULL=1 prints every command of it with all its output.
FULL    ?=
KEEP    ?=
SCRAPE  ?=
PACE    ?=
STORAGE ?= dir
# How long a fuzz target runs.
FUZZTIME ?= 20s
# How long make chaos begins schedules of faults, how long it uses the API while leaders
# die, and its time limit.
CHAOS_TIME ?= 10m
CHAOS_API  ?= 5m
CHAOS_TIMEOUT ?= 24h
# The seed of random tests. By default make test has a fixed one, and make chaos a new one each time.
SEED ?=
# make suites looks at the changes since this commit.
SINCE ?= $(shell git merge-base HEAD '@{upstream}' 2>/dev/null || echo HEAD)
SHOTS ?=
PICTURE ?=
GOTESTFLAGS ?=

.PHONY: help
help: ## Print this list.
	@grep -hE '^[a-z0-9%-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "  %-15s %s\n", $$1, $$2}'

# From 1.21 on, Go fetches the toolchain that go.mod names. An older one cannot even read that file.
.PHONY: needs-go
needs-go:
	@go list -m >/dev/null 2>&1 || { echo "tarn needs Go $$(sed -n 's/^go //p' go.mod) or later: install it from https://go.dev/dl, and put it first in PATH." >&2; exit 1; }

include deploy/release.mk

.PHONY: demo
demo: build ## Start a cluster of real processes and walk through what tarn does: KEEP=1 FULL=1.
	@./$(TARN) demo --storage $(STORAGE) $(if $(FULL),--full) $(if $(KEEP),--keep) $(if $(SCRAPE),--scrape $(SCRAPE)) $(if $(PACE),--pace $(PACE))

# Most tests wait more than they compute, so several packages run on each processor, the longest first.
# On a slow or busy machine, a package can therefore need more than Go's limit of ten minutes.
# gotestsum prints a line for each package, and the output of failed tests at the end.
LONGEST  := ./test/sim ./agent/replicate ./zfs ./controlplane ./zfs/dirzfs ./agent/privsep ./test/adoption ./test/deploy ./agent ./agent/deadman
GOTEST   := $(TOOLS)/gotestsum --format standard-quiet --hide-summary skipped
GOTESTS  := -vet=off -p $$((3 * $$(getconf _NPROCESSORS_ONLN))) -parallel 4 -timeout 45m $(GOTESTFLAGS)
COUNTS   := $$((TESTS_TOTAL - TESTS_FAILED - TESTS_SKIPPED)) passed, $$TESTS_FAILED failed, $$TESTS_SKIPPED skipped

.PHONY: test
test: needs-go vet lint $(TOOLS)/gotestsum-$(GOTESTSUM_VERSION) ## vet, lint, and every test that needs only Go. Takes less than 5 minutes.
	@RAPID_SEED=$(or $(SEED),1) $(GOTEST) --post-run-command 'sh -c "echo $(COUNTS): make test-all runs the rest"' -- \
	  -short -skip '^TestMutants$$' -count=1 $(GOTESTS) $(LONGEST) ./test/model ./...

# test/suites/table.go has the steps of the gate and of the suites. They need root, and install Debian packages.
SUITES := $(TOOLS)/suites
.PHONY: $(SUITES)
$(SUITES): $(TOOLS)/gotestsum-$(GOTESTSUM_VERSION)
	@go build -o $@ ./test/suites

.PHONY: gate
gate: $(SUITES) ## The checks that decide whether a change lands, as root: make test, and some tests on real pools.
	@$(SUITES) gate

suite-%: $(SUITES) ## One suite, as root, such as suite-zfs. SEED=n repeats a run.
	@SEED=$(SEED) $(SUITES) run $*

.PHONY: suites
suites: $(SUITES) ## Suggest an hour of suites for the changes SINCE=commit.
	@$(SUITES) needed '$(SINCE)'

.PHONY: release-check
release-check: $(SUITES) ## The suites of a release, as root. Takes about three hours.
	@SEED=$(SEED) $(SUITES) run model sim-release e2e install recovery writable ansible kernel-watchdog servers-upgrade servers-debian12 servers-containers servers-exports

.PHONY: test-all
test-all: $(SUITES) ## The gate without second tries, then every suite, as root. Takes hours.
	@SEED=$(SEED) $(SUITES) all

.PHONY: demo-kernel
demo-kernel: ## The demo on the kernel's ZFS, in a virtual machine: 12 to 17 minutes.
	@test/install kernel
	test/vm/demo

.PHONY: test-browser
test-browser: build ## The web pages in headless Chromium; SHOTS=dir saves screenshots of them all.
	TARN_E2E=1 TARN_BINARY=$(CURDIR)/$(TARN) go test -count=1 -timeout 20m -v ./test/browser -args -shots '$(abspath $(SHOTS))' -picture '$(PICTURE)'

.PHONY: screenshot
screenshot: ## Make the picture of the README again.
	@$(MAKE) test-browser PICTURE=$(CURDIR)/docs/use/pages.png

.PHONY: chaos
chaos: build ## Real processes in network namespaces, and every fault at random, as root: CHAOS_TIME=10m SEED=n.
	@test/install chaos || true
	TARN_CHAOS=1 TARN_BINARY=$(CURDIR)/$(TARN) go test -count=1 -timeout $(CHAOS_TIMEOUT) -v ./test/chaos $(GOTESTFLAGS) -args -chaos $(CHAOS_TIME) -api $(CHAOS_API) $(if $(SEED),-seed $(SEED))

.PHONY: slow
slow: ## The model's larger scopes, and every crash point on real pools. In no suite, since it has no bounded time.
	TARN_SLOW=1 go test -count=1 -timeout 0 ./test/model ./agent/replicate

# With Go's default, a target can spend a minute on shrinking one input, and try no other.
.PHONY: fuzz
fuzz: ## Run each fuzz target for FUZZTIME.
	@grep -rHo --include '*_test.go' '^func Fuzz\w*' . | sort | while IFS=': ' read -r file _ target; do \
	  echo "== $${file%/*} $$target"; \
	  go test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 100x "$${file%/*}" || exit 1; \
	done

.PHONY: bench
bench: ## The figures of docs/reference/benchmarks.md.
	go test -run "^$$" -bench . -benchtime 1x -timeout 60m ./zfs/dirzfs ./agent/replicate ./controlplane/schedule ./controlplane/reconcile ./controlplane/api ./controlplane/manila ./controlplane/web ./raftfsm ./controlplane/consensus ./controlplane

.PHONY: bench-zfs
bench-zfs: ## The figures of real ZFS beside the plain pipe, syncoid and zrepl.
	@test/install kernel
	test/bench/zfs

.PHONY: bench-scale
bench-scale: build ## Real control-plane nodes with simulated hosts: HOSTS=1000 REPLICAS=20000 STRETCH=1 STEPS=rest,zone.
	go test -run '^$$' -bench Fleet -benchtime 1x -timeout 2h ./test/scale -args $(if $(HOSTS),-hosts $(HOSTS)) $(if $(REPLICAS),-replicas $(REPLICAS)) \
	  $(if $(STRETCH),-stretch $(STRETCH)) $(if $(STEPS),-steps $(STEPS)) $(if $(WRITES),-writes $(WRITES))

.PHONY: bench-pause
bench-pause: ## The pause of a tree's promotion on the kernel's ZFS and NFS, beside plain commands: MEMBERS=30.
	@test/install kernel
	go test -c -o bin/pause/a.test ./test/addresses
	TARN_VM_ICOUNT=1 test/vm/run -d bin/pause -t 7200 -m 5000 ./a.test -test.run '^$$' -test.bench TreePause -test.benchtime 1x \
	  $(if $(MEMBERS),-members $(MEMBERS))

.PHONY: bench-pair
bench-pair: build ## Two servers: a large tree on the embedded storage, and idle datasets on the kernel's ZFS. EARLIER=PROGRAM
	go test -run '^$$' -bench Tree -benchtime 1x -timeout 1h ./test/scale
	@test/install kernel
	mkdir -p bin/pair && cp bin/tarn bin/pair && $(if $(EARLIER),cp $(EARLIER) bin/pair/earlier &&) go test -c -o bin/pair ./test/scale
	TARN_VM_ICOUNT=1 test/vm/run -d bin/pair -t 10800 -m 6144 ./scale.test -test.run '^$$' -test.bench IdleDatasets -test.benchtime 1x \
	  -tarn /work/tarn $(if $(EARLIER),-earlier /work/earlier) -rest 5m

.PHONY: vet
vet: ## go vet.
	go vet ./...

.PHONY: lint
lint: $(TOOLS)/staticcheck ## Formatting and staticcheck.
	@files=$$(gofmt -l .); test -z "$$files" || { echo "gofmt -w" $$files; exit 1; }
	$(TOOLS)/staticcheck ./...

# Not part of CI: it needs the vulnerability database, which a machine without a way to the
# Internet does not reach. VULNDB names a copy, as in VULNDB=file:///srv/vulndb.
VULNDB ?= https://vuln.go.dev
.PHONY: vulncheck
vulncheck: $(TOOLS)/govulncheck-$(GOVULNCHECK_VERSION) ## Known vulnerabilities in what tarn calls; says so if the database cannot be reached.
	@out=$$($(TOOLS)/govulncheck -db $(VULNDB) ./... 2>&1) && code=0 || code=$$?; printf '%s\n' "$$out"; \
	  if [[ $$out == *"fetching vulnerabilities"* ]]; then echo "vulncheck: did NOT run: $(VULNDB) cannot be reached"; exit 0; fi; exit $$code

$(TOOLS)/govulncheck-$(GOVULNCHECK_VERSION):
	GOBIN=$(TOOLS) go install golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION)
	@touch $@

.PHONY: actionlint
actionlint: ## Check the GitHub workflows.
	go run github.com/rhysd/actionlint/cmd/actionlint@$(ACTIONLINT_VERSION)

.PHONY: arch
arch: ## Import arrows and forbidden calls.
	go test -count=1 ./test

.PHONY: dash
dash: ## Check dashboards, alert rules and metric names.
	go test -count=1 ./metrics/...

.PHONY: generate
generate: tools-proto ## Regenerate the protobuf and Connect code, the OpenAPI file and the reference of methods.
	PATH=$(TOOLS):$$PATH buf format -w
	PATH=$(TOOLS):$$PATH buf lint
	PATH=$(TOOLS):$$PATH buf generate
	go test ./controlplane/gate -run TestMethodReference -update

GENERATED := proto docs/reference/methods.md

.PHONY: checkgenerate
checkgenerate: generate breaking ## Fail if the generated code is not what the .proto files say.
	@test -z "$$(git status --porcelain -- $(GENERATED))" || { git --no-pager diff --stat -- $(GENERATED); git status --short -- $(GENERATED); \
	  echo "generated code differs: run make generate and commit"; exit 1; }

.PHONY: tools-proto
tools-proto: $(TOOLS)/buf-$(BUF_VERSION) $(TOOLS)/gen-$(PROTOC_GEN_GO)-$(PROTOC_GEN_CONNECT) $(TOOLS)/openapi-$(OPENAPI_VERSION)

$(TOOLS)/openapi-$(OPENAPI_VERSION):
	GOBIN=$(TOOLS) go install github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv2@$(OPENAPI_VERSION)
	@touch $@

$(TOOLS)/buf-$(BUF_VERSION):
	GOBIN=$(TOOLS) go install github.com/bufbuild/buf/cmd/buf@$(BUF_VERSION)
	@touch $@

$(TOOLS)/gen-$(PROTOC_GEN_GO)-$(PROTOC_GEN_CONNECT):
	GOBIN=$(TOOLS) go install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO)
	GOBIN=$(TOOLS) go install connectrpc.com/connect/cmd/protoc-gen-connect-go@$(PROTOC_GEN_CONNECT)
	@touch $@

$(TOOLS)/gotestsum-$(GOTESTSUM_VERSION):
	GOBIN=$(TOOLS) go install gotest.tools/gotestsum@$(GOTESTSUM_VERSION)
	@touch $@

$(TOOLS)/staticcheck:
	GOBIN=$(TOOLS) go install honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK_VERSION)

.PHONY: clean
clean: ## Remove what was built; the tools stay.
	rm -rf bin

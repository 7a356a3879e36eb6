# Building, installing, packaging and compatibility checks. The Makefile includes this file.

# Newer ones need modules that proxies do not serve.
NFPM_VERSION    := v2.45.0
APIDIFF_VERSION := v0.0.0-20261014143641-f0251eb4aa3e

# VERSION is the version of the packages, and the one that tarn --version prints. rpm allows no
# hyphen in it. DEB_VERSION is its former name.
DEB_VERSION ?= $(shell deploy/package/version)
VERSION     ?= $(DEB_VERSION)
# make deb and make dist put their packages into DIST.
DIST        ?= bin
DIST_ARCHS  ?= amd64 arm64
# make install copies into DESTDIR/PREFIX, and the units expect the files in PREFIX.
PREFIX      ?= /usr/local
DESTDIR     ?=

PACK := NFPM='$(TOOLS)/nfpm' deploy/package/pack '$(DIST)' '$(VERSION)'

.PHONY: build
build: needs-go ## Build bin/tarn, a static binary.
	@echo 'Building $(TARN). The first build takes several minutes.'
	@CGO_ENABLED=0 go build -v -trimpath -ldflags '-X main.version=$(VERSION)' -o $(TARN) ./cmd/tarn 2>&1 | deploy/build-progress >&2

.PHONY: install
install: ## Install program, units, man pages, completions and manual: PREFIX=/usr/local DESTDIR=.
	@command -v go >/dev/null || { echo 'make install compiles, and go is not in PATH. Run: sudo env PATH="$$PATH" make install' >&2; exit 1; }
	@stage=$$(mktemp -d) && trap 'rm -rf "$$stage"' EXIT; \
	  deploy/package/stage "$$stage" '$(VERSION)'; deploy/package/install "$$stage" '$(DESTDIR)' '$(PREFIX)'
	@[ -d '$(DESTDIR)/etc/tarn' ] || install -d '$(DESTDIR)/etc/tarn' || echo 'The daemons need /etc/tarn: create it as root.' >&2
	@[ -n '$(DESTDIR)' ] || echo 'Before tarn setup, run as root: systemd-sysusers $(PREFIX)/lib/sysusers.d/tarn.conf &&' \
	  'systemd-tmpfiles --create $(PREFIX)/lib/tmpfiles.d/tarn.conf && systemctl daemon-reload'

.PHONY: deb rpm
deb: ## Build the Debian package into DIST.
rpm: ## Build the rpm package into DIST.
deb rpm: needs-go $(TOOLS)/nfpm-$(NFPM_VERSION)
	$(PACK) "$$(go env GOARCH)" $@

.PHONY: dist
dist: needs-go $(TOOLS)/nfpm-$(NFPM_VERSION) ## Build deb, rpm and tar for amd64 and arm64 into DIST, with SHA256SUMS.
	$(PACK) '$(DIST_ARCHS)' 'deb rpm tar' SHA256SUMS

# proto/released holds a protobuf image and the Go sources of the public packages of the last
# release. API clients depend on the names of fields; the Raft log and snapshots only on their numbers.
.PHONY: breaking
breaking: tools-proto $(TOOLS)/apidiff-$(APIDIFF_VERSION) ## Fail if messages or importable Go packages are incompatible with the last release.
	@for image in proto/released/*.binpb.gz; do \
	  $(TOOLS)/buf breaking --against $$image && \
	  $(TOOLS)/buf breaking --against $$image --config '{"version":"v2","modules":[{"path":"proto"}],"breaking":{"use":["WIRE"]}}' || exit 1; done
	@APIDIFF='$(TOOLS)/apidiff' deploy/package/apidiff

$(TOOLS)/nfpm-$(NFPM_VERSION):
	GOBIN=$(TOOLS) go install github.com/goreleaser/nfpm/v2/cmd/nfpm@$(NFPM_VERSION)
	@touch $@

$(TOOLS)/apidiff-$(APIDIFF_VERSION):
	GOBIN=$(TOOLS) go install golang.org/x/exp/cmd/apidiff@$(APIDIFF_VERSION)
	@touch $@

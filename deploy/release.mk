# Building, packaging and compatibility checks. The Makefile includes this file.

# Newer ones need modules that proxies do not serve.
NFPM_VERSION        := v2.45.0
# Where make deb puts the package, and as which version.
DIST        ?= bin
DEB_VERSION ?= 0.0~$(shell git log -1 --date=format:%Y%m%d%H%M%S --format=%cd.%h 2>/dev/null || echo dev)

.PHONY: build
build: ## Build bin/tarn.
	go build -trimpath -o $(TARN) ./cmd/tarn

.PHONY: deb
deb: build $(TOOLS)/nfpm-$(NFPM_VERSION) ## Build the Debian package into DIST.
	@mkdir -p $(DIST)
	deploy/package/copyright $(TARN) >bin/copyright
	VERSION='$(DEB_VERSION)' ARCH=$$(go env GOARCH) SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null || echo 0) \
	  $(TOOLS)/nfpm package --config deploy/package/nfpm.yaml --packager deb --target $(DIST)

# proto/released has what was released, one file a commit. Programs read the API by names,
# logs and snapshots by numbers alone.
.PHONY: breaking
breaking: tools-proto ## Fail if a message of a released build would be read in another way.
	@for image in proto/released/*.binpb.gz; do \
	  $(TOOLS)/buf breaking --against $$image && \
	  $(TOOLS)/buf breaking --against $$image --config '{"version":"v2","modules":[{"path":"proto"}],"breaking":{"use":["WIRE"]}}' || exit 1; done

$(TOOLS)/nfpm-$(NFPM_VERSION):
	GOBIN=$(TOOLS) go install github.com/goreleaser/nfpm/v2/cmd/nfpm@$(NFPM_VERSION)
	@touch $@

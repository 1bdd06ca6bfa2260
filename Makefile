# Holdline's build targets. Missing Debian packages are installed automatically (as root, or with passwordless sudo).
#
# make demo         Start three nodes, kill call owners in every phase of a call, and count lost calls
# make regions      Start three distant sites, cut the power of one, and report the effect on its calls (root; ARGS='--calls 1000')
# make dev          Run a local three-node cluster until Ctrl-C
# make setup        Install the packages and RocksDB that Cargo needs (the other targets do this too)
# make build        Build target/debug/holdline
# make test         Run the repository checks, the in-process tests, and a real-process test of each capability
# make test P=DIR   Run the tests of one crate (P=node/call; ARGS=NAME selects tests)
# make lint         Run rustfmt, Clippy, rustdoc, cargo-deny and the SBOM generator, without changing files
# make verify       Run make lint, make test, the doctests and the remaining real-process tests
# make fix          Apply rustfmt and Clippy's fixes
# make reference    Regenerate docs/reference from the code
# make readme       Regenerate the picture and the demo's result in README.md
# make golden       Regenerate the golden files in compatibility/next, and check them against the releases
# make golden-data  Regenerate the golden data directories and backups there
# make freeze       Record the formats and names of this version as a release, in compatibility/VERSION
# make bench        Run the benchmarks and write a JSON report (ARGS=--help), then check the speed limits (ONLY=decks)
#                   ARGS='--only history' restores, backs up, searches and purges 20 million CDRs (30 GB of disk; --cdrs)
# make build-times  Measure make demo, make test and two incremental rebuilds in new clones with an empty cache
# make chaos        Run the long correctness tests: interoperability, simulation, random faults (SEEDS=10, ONLY='sim|mutants')
# make soak         Run every feature for two hours under random faults, and check for leaks (MINUTES=120, RATE=42, SEED)
# make fuzz         Fuzz everything that parses outside input (MINUTES=60, ONLY='sip.*|sdp', SEED)
# make package      Build a Debian package, a tarball, an SBOM and their checksums in dist/
# make image        Build the container image holdline:VERSION, and holdline-sipp for deploy/compose.yaml
# make release      Replace dist/ with what a tag would publish, including a signed apt repository; publishes nothing
# make deploy-test  Test the package, the image and the other files in deploy/ (root; ONLY='debian|compose')
#
# HOLDLINE_BIN=PATH makes chaos, soak, package, image, release and deploy-test use an existing binary instead of the release build.
# With micromamba in the PATH, RocksDB is fetched instead of compiled: see CONTRIBUTING.md.

CARGO ?= cargo
ARGS ?=
# Only the command line may set P: a variable of that name in the environment must not shorten `make test`.
P :=
SHELL := /bin/bash
TARGET := $(if $(CARGO_TARGET_DIR),$(CARGO_TARGET_DIR),target)
RELEASE := $(or $(HOLDLINE_BIN),$(TARGET)/release/holdline)
# Selecting the whole workspace gives each dependency the same features in every target, so that it is compiled once.
BUILD = $(CARGO) build --locked --workspace
# Release binaries link our own static RocksDB, whichever library the other builds use.
CARGO_RELEASE = rocksdb=$$(.ci/rocksdb static) && ROCKSDB_LIB_DIR=$$rocksdb ROCKSDB_STATIC=1 $(CARGO)

.PHONY: help setup setup-test build demo regions dev build-tests test lint verify fix reference bench build-times chaos soak fuzz
.PHONY: golden golden-data freeze readme release-binary package image release deploy-test

help:
	@sed -n '/^$$/q; s/^# \{0,1\}//p' Makefile

setup:
	@.ci/setup
	@.ci/rocksdb
	@.ci/crates restore

setup-test:
	@.ci/setup test
	@.ci/rocksdb
	@.ci/crates restore

build: setup
	@$(BUILD) --bin holdline
	@.ci/crates save

demo: setup
	@[ -e $(TARGET)/debug/demo ] || echo "Compiling Holdline and its dependencies (about 10 minutes on two 2 GHz cores)"
	@$(BUILD) --bin holdline --bin demo
	@.ci/crates save
	@$(TARGET)/debug/demo $(ARGS)

regions: setup
	@.ci/setup regions
	@$(BUILD) --bin holdline --bin jepsen
	@.ci/crates save
	@$(TARGET)/debug/jepsen sites $(ARGS)

dev: build
	@$(TARGET)/debug/holdline dev $(ARGS)

build-tests: setup-test
	@echo "Compiling the tests (about 18 minutes on two 2 GHz cores after make demo, and 25 in a new clone)"
	@$(BUILD) --profile test --bins --tests
	@.ci/crates save

ifdef P
test: setup-test
	@.ci/tests crate '$(P)' $(ARGS)
else ifneq ($(ARGS),)
test:
	$(error ARGS selects tests only within one crate, for example: make test P=node/call ARGS=hold)
else
test: build-tests
	@.ci/purity
	@.ci/structure
	@.ci/docs
	@.ci/compatibility
	@.ci/selftest
	@.ci/tests short
endif

lint: setup
	@$(CARGO) fmt --all --check
	@.ci/deny
	@deploy/sbom /dev/null /dev/null
	@$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	@RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --workspace --no-deps

verify: lint
	@$(MAKE) --no-print-directory test P= ARGS=
	@$(CARGO) test --locked --workspace --doc --quiet
	@.ci/tests long

fix: setup
	@$(CARGO) fmt --all
	@$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged

reference: setup
	@HOLDLINE_UPDATE_DOCS=1 $(CARGO) test --locked --workspace --lib --quiet reference

readme: setup
	@$(BUILD) --bin holdline --bin demo
	@.ci/readme $(or $(HOLDLINE_BIN),$(TARGET)/debug/holdline) $(TARGET)/debug/demo

golden: setup
	@HOLDLINE_UPDATE_GOLDEN=1 $(CARGO) test --locked --workspace --lib --no-fail-fast --quiet golden
	@.ci/compatibility

golden-data: build-tests
	@HOLDLINE_UPDATE_GOLDEN=1 $(CARGO) test --locked --workspace --test cluster --quiet golden::

freeze: reference golden golden-data
	@.ci/compatibility freeze "$$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' Cargo.toml)"

# Runs the benchmarks, then checks the speed limits. ARGS selects only the former, and ONLY only the latter.
bench: setup-test
	@$(CARGO_RELEASE) build --release --locked -p holdline -p holdline-bench --bins
ifeq ($(ONLY),)
	@$(TARGET)/release/bench $(ARGS)
endif
ifeq ($(if $(ONLY),,$(ARGS)),)
	@$(CARGO) test --locked --workspace --test cluster --no-run
	@HOLDLINE_BIN=$(RELEASE) .ci/chaos --speed
endif

build-times:
	@.ci/setup test
	@.ci/build-times

chaos: setup release-binary
	@.ci/setup chaos
	@$(BUILD) --profile test --bins --tests
	@HOLDLINE_BIN=$(RELEASE) .ci/chaos $(ARGS)

# An unoptimized harness could not keep up with the load. SeaweedFS, the S3 server, is not in Debian.
soak: setup release-binary
	@.ci/setup chaos
	@PATH=$$PATH:$(abspath $(TARGET))/seaweedfs/bin; command -v weed >/dev/null || \
		micromamba create -y -q -p $(abspath $(TARGET))/seaweedfs -c conda-forge seaweedfs=4.09
	@$(CARGO_RELEASE) build --release --locked -p jepsen --bin jepsen
	@PATH=$$PATH:$(abspath $(TARGET))/seaweedfs/bin HOLDLINE_BIN=$(abspath $(RELEASE)) $(TARGET)/release/jepsen soak \
		--seed $(or $(SEED),$$RANDOM) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(RATE),--rate $(RATE)) $(ARGS)

fuzz: build-tests
	@.ci/fuzz

release-binary: $(if $(HOLDLINE_BIN),,setup)
ifeq ($(HOLDLINE_BIN),)
	@$(CARGO_RELEASE) build --release --locked -p holdline --bin holdline
endif

package: release-binary
	@deploy/package $(RELEASE) dist

image: release-binary
	@.ci/setup docker=docker.io strip=binutils sipp=sip-tester /etc/ssl/certs/ca-certificates.crt=ca-certificates
	@deploy/image/build $(RELEASE)
	@deploy/image/build-sipp

release: release-binary
	@rm -rf dist
	@deploy/release build $(RELEASE) dist
	@deploy/release merge dist

deploy-test: release-binary
	@HOLDLINE_BIN=$(RELEASE) deploy/tests/run

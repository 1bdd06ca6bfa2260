# Holdline's build targets. Missing Debian packages are installed automatically (as root, or with passwordless sudo).
#
# make demo         Start three nodes, kill call owners in every phase of a call, and count lost calls
# make regions      Start three distant sites, cut the power of one, and report the effect on its calls (root; ARGS='--calls 1000')
# make dev          Run a local three-node cluster until Ctrl-C
# make setup        Install the packages and RocksDB that Cargo needs (the other targets do this too)
# make build        Build target/debug/holdline
# make test         Run the repository checks, the unit and API tests, samples of the fault tests, and the demo
# make test P=DIR   Run the tests of one crate (P=node/core/call; ARGS=NAME selects tests)
# make lint         Run rustfmt, Clippy and the linters for scripts, without changing files
# make verify       Run all linters, and the tests that make test leaves out; resumes (PART=1 to 10)
# make upgrade-test Upgrade a busy cluster from the previous release, and open its data (FROM=COMMIT)
# make interop      Test against software that we did not write; resumes (ONLY='asterisk|twilio')
# make chaos        Run the simulation and random faults; resumes (SEED, SEEDS=200, ONLY='sim-.*|hostile')
# make fix          Apply rustfmt and Clippy's fixes
# make reference    Regenerate docs/reference from the code
# make readme       Regenerate the picture and the demo's result in README.md
# make golden       Regenerate the golden files in compatibility/next, and check them against the releases
# make golden-data  Regenerate the golden data directories and backups there
# make freeze       Record the formats and names of this version as a release, in compatibility/VERSION
# make bench        Run the benchmarks and write a JSON report (ARGS=--help), then time the tests at full size (ONLY=decks)
#                   ARGS='--only history' restores, backs up, searches and purges 20 million CDRs (30 GB of disk; --cdrs)
# make build-times  Measure make demo, make test and two incremental rebuilds in new clones with an empty cache
# make soak         Run every feature for two hours under random faults, and check for leaks (MINUTES=120, RATE=42, SEED)
# make fuzz         Fuzz everything that parses outside input (MINUTES=60, ONLY='sip.*|sdp', SEED)
# make package      Build a Debian package, a tarball, an SBOM and their checksums in dist/
# make image        Build the container image holdline:VERSION, and holdline-sipp for deploy/compose.yaml
# make release      Replace dist/ with what a tag would publish, including a signed apt repository; publishes nothing
# make deploy-test  Test the package, the image and the other files in deploy/ (root; ONLY='debian|compose')
#
# HOLDLINE_BIN=PATH makes interop, chaos, soak, package, image, release and deploy-test use an existing binary instead of the release build.
# With micromamba in the PATH, RocksDB is fetched instead of compiled: see CONTRIBUTING.md.

CARGO ?= cargo
ARGS ?=
# Only the command line may set P: a variable of that name in the environment must not shorten `make test`.
P :=
SHELL := /bin/bash
TARGET := $(if $(CARGO_TARGET_DIR),$(CARGO_TARGET_DIR),target)
RELEASE := $(or $(HOLDLINE_BIN),$(TARGET)/release/holdline)
# The previous release, from which make upgrade-test upgrades.
FROM := 0b07d17a
# Selecting the whole workspace gives each dependency the same features in every target, so that it is compiled once.
BUILD = $(CARGO) build --locked --workspace
# Release binaries link our own static RocksDB, whichever library the other builds use.
CARGO_RELEASE = rocksdb=$$(.ci/rocksdb static) && ROCKSDB_LIB_DIR=$$rocksdb ROCKSDB_STATIC=1 $(CARGO)

.PHONY: help setup setup-test build demo regions dev test verify upgrade-test interop chaos soak fuzz bench build-times
.PHONY: lint lint-format lint-clippy fix reference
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
	@[ -e $(TARGET)/debug/demo ] || echo "Compiling Holdline and its dependencies, which takes several minutes"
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

ifdef P
test: setup-test
	@.ci/tests crate '$(P)' $(ARGS)
else ifneq ($(ARGS),)
test:
	$(error ARGS selects tests only within one crate, for example: make test P=node/core/call ARGS=hold)
else
test: setup-test
	@$(BUILD) --bin holdline --bin demo --bin sim
	@.ci/tests build
	@.ci/crates save
	@.ci/purity
	@.ci/structure
	@.ci/docs
	@.ci/compatibility
	@.ci/tests quick
endif

lint: lint-format lint-clippy

lint-format:
	@$(CARGO) fmt --all --check
	@.ci/lint-scripts

lint-clippy: setup
	@$(CARGO) clippy --locked --workspace --all-targets -- -D warnings

verify: setup
	@.ci/setup verify
	@.ci/verify

upgrade-test: setup-test
	@$(BUILD) --bin holdline --test cluster
	@.ci/crates save
	@.ci/tests only 'test(=keys::tests::golden_file_is_current)' -p holdline-server -p holdline -p holdline-variants --lib
	@old=$$(.ci/previous-release '$(FROM)') && HOLDLINE_OLD_BIN=$$old \
		.ci/tests only 'test(/^(golden|upgrade)::/)' --workspace --test cluster --run-ignored all --no-capture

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

golden-data: build
	@HOLDLINE_UPDATE_GOLDEN=1 $(CARGO) test --locked --workspace --test cluster --quiet golden::

freeze: reference golden golden-data
	@.ci/compatibility freeze "$$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' Cargo.toml)"

# Runs the benchmarks, then times the tests at full size. ARGS selects only the former, and ONLY only the latter.
bench: setup
	@.ci/setup verify
	@$(CARGO_RELEASE) build --release --locked -p holdline -p holdline-bench --bins
ifeq ($(ONLY),)
	@$(TARGET)/release/bench $(ARGS)
endif
ifeq ($(if $(ONLY),,$(ARGS)),)
	@HOLDLINE_BIN=$(RELEASE) .ci/bench
endif

build-times:
	@.ci/setup test
	@.ci/build-times

interop chaos: setup release-binary
	@.ci/setup chaos
	@HOLDLINE_BIN=$(RELEASE) .ci/$@

# An unoptimized harness could not keep up with the load. SeaweedFS, the S3 server, is not in Debian.
soak: setup release-binary
	@.ci/setup chaos
	@PATH=$$PATH:$(abspath $(TARGET))/seaweedfs/bin; command -v weed >/dev/null || \
		micromamba create -y -q -p $(abspath $(TARGET))/seaweedfs -c conda-forge seaweedfs=4.09
	@$(CARGO_RELEASE) build --release --locked -p jepsen --bin jepsen
	@PATH=$$PATH:$(abspath $(TARGET))/seaweedfs/bin HOLDLINE_BIN=$(abspath $(RELEASE)) $(TARGET)/release/jepsen soak \
		--seed $(or $(SEED),$$RANDOM) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(RATE),--rate $(RATE)) $(ARGS)

fuzz: setup-test
	@.ci/tests build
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

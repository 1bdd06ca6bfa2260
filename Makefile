# Holdline: what there is to do. Packages that are missing are installed (as root or by sudo).
#
# make demo    three nodes on loopback, calls up, owners killed, losses counted
# make test    the tests (SIPp and real processes included)
# make dev     a cluster of three nodes that stays up until Ctrl-C
# make verify  format, lints, tests, docs, purity, file lengths; only reads
# make fix     writes what can be fixed
# make bench   what a call costs, beside Kamailio; rates, memory, takeover, PoPs (ARGS='--help')
# make bench-store  the replicated store by itself: proposals per second, beside the disk (ARGS='--help')
# make bench-micro  single steps beside the stored baseline (ARGS=--accept stores a new one; FILTER=call)
# make build-times  how long the demo and the tests take in a new clone, without and with caches (ARGS=demo)
# make chaos   the long version: simulated clusters, faults of all kinds at random, the demo with new seeds (MINUTES=20)

CARGO ?= cargo
ARGS ?=
FILTER ?=
MINUTES ?= 20
SHELL := /bin/bash
TARGET := $(if $(CARGO_TARGET_DIR),$(CARGO_TARGET_DIR),target)

.PHONY: help setup setup-test build demo dev test verify fix bench bench-micro bench-store build-times chaos

help:
	@sed -n '/^$$/q; s/^# \{0,1\}//p' Makefile

setup:
	@.ci/setup
	@.ci/rocksdb
	@.ci/crates take

setup-test:
	@.ci/setup test
	@.ci/rocksdb
	@.ci/crates take

# The node and who calls it; nothing else is needed to see it work.
build: setup
	@[ -e $(TARGET)/debug/demo ] || echo "Holdline and 370 crates are compiled (as a rule 4 to 9 minutes on two cores)"
	@$(CARGO) build --locked -p holdline -p holdline-cluster-tests --bin holdline --bin demo
	@.ci/crates keep

demo: build
	@$(TARGET)/debug/demo $(ARGS)

dev: build
	@$(TARGET)/debug/holdline dev $(ARGS)

test: setup-test
	@echo "The tests are compiled (as a rule 8 to 16 minutes on two cores, one or two if little has changed)"
	@$(CARGO) build --profile test --locked --workspace --bins --tests
	@.ci/crates keep
	@.ci/tests
	@.ci/purity

verify: setup-test
	@$(CARGO) fmt --all --check
	@$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	@$(MAKE) --no-print-directory test
	@RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --workspace --no-deps
	@if $(CARGO) deny --version >/dev/null 2>&1; then $(CARGO) deny check; \
	else echo "cargo-deny is not installed: licences and advisories were NOT checked (cargo install cargo-deny --locked)"; fi

fix:
	@$(CARGO) fmt --all
	@$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Measured is what would be run: the release profile.
bench: setup-test
	@$(CARGO) build --release --locked -p holdline -p holdline-cluster-tests -p holdline-store-bench --bins
	@$(TARGET)/release/bench $(ARGS); status=$$?; \
	case " $(ARGS) " in \
	*" --only"* | *" --quick "*) echo "Left out, because of --only or --quick: the store by itself (make bench-store), the micro-benchmarks (make bench-micro)" ;; \
	*) $(MAKE) --no-print-directory bench-store ARGS= && $(MAKE) --no-print-directory bench-micro ARGS= ;; \
	esac; exit $$status

bench-store: setup
	@$(CARGO) build --release --locked -p holdline-store-bench
	@$(TARGET)/release/bench-store $(ARGS)

# The counts come first: if somebody interrupts the minutes of timing, they are there.
bench-micro: setup
	@$(CARGO) bench --locked -p holdline-micro --bench counts -- $(FILTER)
	@$(CARGO) bench --locked -p holdline-micro --bench time -- $(FILTER)
	@$(CARGO) run --locked --quiet -p holdline-micro-report -- $(ARGS)

build-times:
	@.ci/setup test
	@.ci/build-times $(ARGS)

chaos: setup
	@.ci/setup chaos
	@$(CARGO) build --profile test --locked --workspace --bins --tests
	@MINUTES=$(MINUTES) .ci/chaos $(ARGS)

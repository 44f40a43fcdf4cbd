# What a newcomer types: `make run` and `make test`. Each line is a command one could type instead.
SEEDS ?= 300
CARGO ?= cargo
# Where `make install` puts things; packagers set DESTDIR too. MEMRING_BIN: another binary than the one that it builds.
PREFIX ?= /usr/local
DESTDIR ?=

.DEFAULT_GOAL := help
.PHONY: help run install deb image release check test test-all lint fmt sim sim-events repair cycles mutants faults idle abuse upgrade interface semver advisories shuttle fuzz bench bench-production bench-rooms bench-memory bench-hits bench-overload bench-size soak bench-disk e2e chart survive kubernetes page dskit clean

##@ Every day

run: ## build, then run a cluster of three nodes in the foreground (Ctrl-C stops it)
	$(CARGO) build --profile quick --locked --package memring
	$${CARGO_TARGET_DIR:-target}/quick/memring cluster --nodes 3

test: ## before a commit: unit tests, the protocol, simulated clusters and real nodes (installs nothing)
	scripts/test.sh

check: ## after an edit: format, clippy and unit tests
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	$(CARGO) test --locked --quiet --lib --bins

lint: ## rustfmt, clippy, rustdoc, and ruff, mypy and shellcheck on new scripts (installs these three)
	scripts/lint.sh

fmt: ## format the code
	$(CARGO) fmt --all

test-all: ## every check, or those of PARTS="name name"; PARTS=list names them (installs what it needs; root)
	scripts/test-all.sh $(PARTS)

help: ## list the targets
	@sed -nE 's/^##@ (.*)/\n\1/p; s/^([a-z0-9-]+):.*## /  \1\t/p' Makefile | expand -t 16 | tail -n +2

##@ Install

install: ## build, then install binary, manual, completions, systemd unit and configuration below PREFIX (/usr/local)
	$(if $(MEMRING_BIN),,$(CARGO) build --profile dist --locked --package memring)
	install -D -m 0755 $(or $(MEMRING_BIN),$${CARGO_TARGET_DIR:-target}/dist/memring) $(DESTDIR)$(PREFIX)/bin/memring
	$(DESTDIR)$(PREFIX)/bin/memring manual $(DESTDIR)$(PREFIX)/share/man/man1
	install -d $(DESTDIR)$(PREFIX)/share/bash-completion/completions $(DESTDIR)$(PREFIX)/lib/systemd/system
	$(DESTDIR)$(PREFIX)/bin/memring completions bash > $(DESTDIR)$(PREFIX)/share/bash-completion/completions/memring
	sed 's|/usr/bin/memring|$(PREFIX)/bin/memring|' deploy/systemd/memring.service > $(DESTDIR)$(PREFIX)/lib/systemd/system/memring.service
	test -e $(DESTDIR)/etc/memring/memring.toml || install -D -m 0644 deploy/systemd/memring.toml $(DESTDIR)/etc/memring/memring.toml

deb: ## build, then make a Debian package in target/debian
	$(CARGO) build --profile dist --locked --package memring
	mkdir -p $${CARGO_TARGET_DIR:-target}/debian
	scripts/deb.sh $${CARGO_TARGET_DIR:-target}/dist/memring $${CARGO_TARGET_DIR:-target}/debian

image: ## build, then make the container image as an OCI archive, target/image/memring.tar (needs no Docker)
	$(if $(MEMRING_BIN),,$(CARGO) build --profile dist --locked --package memring)
	scripts/image.py $(or $(MEMRING_BIN),$${CARGO_TARGET_DIR:-target}/dist/memring) target/image/memring.tar

release: ## build archives, packages, image and chart, with checksums, into target/memring-VERSION (publishes nothing)
	scripts/release.sh

clean: ## remove what was built and installed here
	$(CARGO) clean
	rm -rf .tools fuzz/target

##@ Simulator

sim: ## simulated clusters, SEEDS of them; SIM_SEED=N replays one
	SIM_SEEDS=$(SEEDS) $(CARGO) test --locked --test cluster -- sim:: connection_order:: scenarios:: rules:: reconfiguration:: removals:: --include-ignored --nocapture

sim-events: ## six and thirty simulated nodes killed, stopped, rolled, scaled and lost, mixed with faults: SEEDS of each
	SIM_EVENTS=$(SEEDS) $(CARGO) test --locked --test cluster -- events:: --include-ignored --skip hundred --nocapture

repair: ## copies that differ become equal: a million items, a hundredth of them different, and the bytes that it takes
	$(CARGO) test --locked --test cluster -- repair:: --include-ignored --nocapture

mutants: ## break one rule of the cluster at a time: the simulator must notice (MUTANTS="name name" runs some)
	scripts/mutants.sh

##@ Real nodes

e2e: ## three real nodes against the clients, exporters and chart arguments that people use
	scripts/e2e.sh

faults: ## real nodes through kills, cuts, loss and delay, and what their clients saw (WRITES=1000000: long; FAULT_SEED=N; root)
	scripts/faults.sh

upgrade: ## each release before and this tree in one ring: replaced node by node, both ways, and faults with both (root)
	scripts/upgrade.sh

abuse: ## what a well-behaved client notices, and what memory a node takes, while clients and peers misbehave (root)
	scripts/abuse.sh
	scripts/abuse.sh --tls "slow requests" handshakes

soak: ## an hour of mixed load and faults: memory, descriptors and latency must not grow (OPTIONS="--minutes 10")
	scripts/side-by-side.sh soak $(OPTIONS)

idle: ## what idle nodes cost, 4 and 30 of them; a hundred real ones agree, rest, and notice a killed one
	scripts/idle.sh

page: ## the page on the admin port in a real browser; makes the pictures of docs/page anew
	scripts/page.sh --write

dskit: ## the cache client of Grafana's products while a node is killed, with memring and with memcached
	scripts/dskit.sh

##@ Other checks

interface: ## options, output, JSON, metrics, stats and chart defaults against those recorded from releases (installs Helm 3)
	scripts/interface.sh

semver: ## the API of the published crates against the last release (installs cargo-semver-checks)
	scripts/semver.sh

advisories: ## known vulnerabilities and yanked versions of the dependencies (installs cargo-deny; needs the internet)
	scripts/install-tools.sh licences
	.tools/bin/cargo-deny --locked check advisories

chart: ## the Helm chart, without a cluster: lint, schemas of ten Kubernetes versions, unit tests (installs Helm 3 and 4)
	scripts/chart.sh

kubernetes: ## the chart on a real Kubernetes, with clients at work (SCENARIOS="name name" or list; HELM=3 or 4; root)
	scripts/kubernetes.sh $(SCENARIOS)

fuzz: ## fuzz every decoder, and the store, for a minute
	scripts/fuzz.sh 60

shuttle: ## the store under thousands of orders of threads, those of its locks and atomics
	scripts/shuttle.sh

cycles: ## count the cycles of imports and calls between files of the engine
	$(CARGO) test --locked --test cluster -- tidy::no_cycle --ignored --nocapture

##@ Benchmarks

bench: bench-production ## bench-production, then the processor time of single commands, written into docs/performance.md, and latency (QUICK=1: a look, not written)
	scripts/side-by-side.sh speed --write docs/performance.md
	scripts/latency.py "$${MEMRING_BIN:-$${CARGO_TARGET_DIR:-target}/dist/memring}" .tools/bin/memcached

bench-production: ## hits, processor time, traffic and p99 of full clusters, beside memcached and twemproxy (TRACES: recorded ones; OPTIONS choose rows)
	scripts/side-by-side.sh production --write docs/performance.md $(OPTIONS)

bench-memory: ## memring's memory beside memcached's, through the protocol (QUICK=1: smaller figures)
	scripts/side-by-side.sh memory

bench-hits: ## memring's hit rates beside memcached's, of one node and of clusters (QUICK=1: smaller figures; TRACES: recorded ones; OPTIONS choose rows)
	scripts/side-by-side.sh hits $(OPTIONS)

bench-overload: ## throughput, errors and memory with 15 to 5,000 connections, beside memcached and twemproxy (QUICK=1: fewer steps; OPTIONS choose rows)
	scripts/side-by-side.sh overload $(OPTIONS)

bench-size: ## three full nodes of 3 GB through crash, restart, join, drain, flush and expiry (OPTIONS="--megabytes 500 --phases crash")
	scripts/side-by-side.sh size $(OPTIONS)

bench-disk: ## values on disk beside memcached's: hits, processor time, writes; one file, one memory
	$(CARGO) build --profile dist --locked --package memring
	scripts/install-tools.sh memcached
	scripts/bench-disk.py "$${CARGO_TARGET_DIR:-target}/dist/memring" .tools/bin/memcached

bench-rooms: ## criterion benchmarks of the parser, the frames, the ring and the store
	$(CARGO) bench --profile dist --locked --package memring-benches

survive: ## what clients see while nodes come and go, beside memcached, written into docs/survive.md (RUNS=3: medians)
	scripts/survive.sh --write

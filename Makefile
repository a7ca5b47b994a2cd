# `make help` lists the targets. Variables: DURATION, NODES and SHARDS for demo; SEEDS and FROM for sim;
# MINUTES, ROUNDS and SEED for soak; KILLS for soak-archive; TARGETS, LIVES and SEED for soak-pitr;
# PROGRAMS, a directory, for test-install and queries; PREFIX for install.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.PHONY: help demo demo-down test test-all test-runner test-demo test-queries test-install programs install deb check lint surface rings sim sim-mutants upgrade test-upgrade soak soak-volume soak-schema soak-failover regress suites applications soak-archive soak-pitr bench

DURATION ?= 20
NODES ?= 3
SHARDS ?= yes
SEEDS ?= 2000
FROM ?= 0
MINUTES ?= 60
TARGETS ?= 1000
LIVES ?= 100
KILLS ?= 150
MAJORS ?= 15 16 17 18
# The releases that users have. Each has a test of its own in bin/tests/upgrade, and the last runs beside this version.
RELEASES ?= f56b5d0 2613dd2 14336823 e65a94c1
RELEASED := target/released
TESTED := $(or $(SYNAPSE_TEST_PROGRAMS),target/debug)
PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
export SYNAPSE_DEMO_DIR
# Test clusters live in memory if there is room. Soaks run on a disk, where commits take their real time.
soak soak-schema soak-failover: export SYNAPSE_TEST_DIR ?= /tmp
# Tests then write all their rows, run all their rounds, and do not pace their loads.
soak soak-volume soak-schema soak-failover: export SYNAPSE_FULL_VOLUME = 1

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z%-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ## A cluster with many writers and then with one, a failover, a second cell, and proof that nothing is lost (DURATION=20 NODES=3 SHARDS=yes)
	@.ci/prerequisites demo
	@[ -e target/demo/synapsectl ] || echo 'Building SynapseDB: about seven minutes on two cores, this once.'
	@cargo build --profile demo -p synapse-bin
	@# Scripts look for the programs in target/release: there these stand in until a release is built.
	@mkdir -p target/release; for program in synapsed synapsectl; do \
	  [ -e target/release/$$program ] || ln -sf ../demo/$$program target/release/$$program; done
	@target/demo/synapsectl demo --duration $(DURATION) --nodes $(NODES) $(if $(filter yes,$(SHARDS)),--shards)

demo-down: ## Stop and remove the demo's cluster
	@[ -e target/demo/synapsectl ] || cargo build --profile demo -p synapse-bin
	@target/demo/synapsectl demo --down

check: ## Format, lints, documentation
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --test upgrade -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --quiet

lint: ## Python, the installed SQL, the scripts of the gate, licences and sources of dependencies
	@.ci/prerequisites lint
	@.ci/lint

test: ## The tests without a server, one case of each kind on this machine's PostgreSQL, a short demo
	@.ci/prerequisites core
	@SYNAPSE_OWN_SERVER=1 SYNAPSE_HISTORY_MINUTES=0.33 PROPTEST_RNG_SEED=1 python3 -B .ci/runner core

test-all: ## Every lint and test: all majors, upgrades, queries, packages (Debian, as root)
	@.ci/run all

# Parts of those two, which .ci/runner runs as tests. The programs are those that it has built.
test-runner:
	@python3 -B -m unittest discover --quiet --start-directory .ci/runner

test-demo:
	@export SYNAPSE_DEMO_DIR=$$(mktemp -d /tmp/synapse-test-demo.XXXXXX)/demo; chmod 755 "$${SYNAPSE_DEMO_DIR%/demo}"; \
	  demo=0; target/debug/synapsectl demo --duration 5 --shards || demo=$$?; \
	  if [ $$demo != 0 ]; then mkdir -p target/tmp/failures/test-demo; \
	    (cd "$$SYNAPSE_DEMO_DIR" && cp --parents ./*/*.log $(CURDIR)/target/tmp/failures/test-demo) || true; fi; \
	  target/debug/synapsectl demo --down; rm -rf "$${SYNAPSE_DEMO_DIR%/demo}"; exit $$demo

test-queries:
	@$(MAKE) --no-print-directory queries PROGRAMS=$(TESTED) MAJORS=18 SUITES='tpch generated' COUNT=300 SEED=1

test-install: $(RELEASED)/$(firstword $(RELEASES))/synapsed ## Image, Compose files, chart, package, page and alerts on a real Docker engine (Debian, as root)
	@.ci/install-prerequisites
	@$(if $(PROGRAMS),,cargo nextest list --workspace --cargo-quiet >/dev/null)
	@SYNAPSE_RELEASED_PROGRAMS=$(CURDIR)/$(<D) docker/tests/run $(or $(PROGRAMS),$(TESTED))

# One build for the package, `make install` and the benchmarks: with other packages cargo would choose other features.
programs: ## The four programs, optimised, in target/release
	@.ci/prerequisites build
	@cargo build --release --locked -p synapse-bin -p synapse-bin-backup

install: programs ## Install them (PREFIX=~/.cargo)
	@install -D --strip --verbose --target-directory=$(PREFIX)/bin $(addprefix target/release/,synapsed synapsectl wal-archive pitr-restore)

deb: programs ## The Debian package, in target/debian
	@rm -f target/debian/*.deb
	@bin/debian/build target/release target/debian

surface: ## Add new commands, keys, routes, metrics and SQL to the snapshots of what must not change
	@SYNAPSE_SURFACE=record cargo nextest run --workspace --test on_postgres no_released_

rings: ## Count the tests of each ring
	@.ci/rings

sim: ## Seeded simulation (SEEDS=n FROM=s, FLAGS=… as a replay line says); exit 1 and a one-line replay on failure
	@cargo run --quiet --profile sim -p synapse-engine-sim --bin sim -- --seeds $(SEEDS) --from $(FROM) $(FLAGS)

sim-mutants: ## Show that the simulation finds faults that are put in on purpose (SEEDS=n of each world)
	@cargo run --quiet --profile sim -p synapse-engine-sim --features mutants --bin sim -- --mutant all --seeds $(SEEDS)

.PHONY: released
released: $(RELEASES:%=$(RELEASED)/%/synapsed)

upgrade: released ## A cluster of each release is upgraded, that of the last under load; builds these once (RELEASES=e65a94c1)
	@.ci/prerequisites test
	@cargo nextest run --workspace --test upgrade --test-threads 1 $(RELEASES:%=of_%)

test-upgrade: upgrade test-install ## The same, and the package takes over a node of the released programs (Debian, as root)

$(RELEASED)/%/synapsed:
	@.ci/build-release $* $(RELEASED)

soak: ## Random kills in a cluster under load (MINUTES=60, or ROUNDS=200; SEED=s); all nodes are equal after each
	@.ci/prerequisites demo
	@SYNAPSE_FAULT_$(if $(ROUNDS),ROUNDS=$(ROUNDS),MINUTES=$(MINUTES)) $(if $(SEED),SYNAPSE_FAULT_SEED=$(SEED)) \
	  cargo test --quiet --release -p synapse-bin --test faults_on_postgres -- --nocapture \
	  --exact kills::faults_on_two_nodes_at_once_lose_and_double_nothing

soak-volume: ## The tests of clusters with more rows, rounds and seeds, and with loads at full pace
	@.ci/prerequisites test
	@fifteen=$$(cd .servers/15/bin && pwd -P); PG_BIN=$${PG_BIN:-$$fifteen} SYNAPSE_PG_BIN=$$fifteen \
	  cargo nextest run --workspace -E 'package(synapse-bin) & kind(test)'

soak-schema: ## Every fault at every step of a schema change, full disks too (as root)
	@.ci/prerequisites test
	@SYNAPSE_EVERY_FAULT=1 unshare --mount cargo test --quiet --workspace --test schema_changes -- --nocapture a_fault_at_any_step

soak-failover: ## The writer is killed, frozen and cut off under load (ROUNDS=50); prints the time without writes
	@.ci/prerequisites test
	@SYNAPSE_FAULT_ROUNDS=$(or $(ROUNDS),50) cargo test --quiet --release -p synapse-bin --test endpoint -- --nocapture a_lost_writer

.PHONY: history
history: export SYNAPSE_TEST_DIR ?= /tmp
history: ## Checks what clients are told while faults overlap (as root; MINUTES=60 SEED=s NODES=3 CELLS=1 REGIONS=1 QUORUM=durable MAJOR=15 RATE=500 ROWS=1000000 FAULTS=all RESTORES=6 WORKLOADS=names)
	@.ci/prerequisites test
	@# With the test `reference` the programs of the backups are built, which restore the points of several cells.
	@SYNAPSE_HISTORY_MINUTES=$(MINUTES) SYNAPSE_HISTORY_SEED=$(or $(SEED),$$((RANDOM << 15 | RANDOM))) SYNAPSE_HISTORY_NODES=$(NODES) \
	  SYNAPSE_HISTORY_QUORUM=$(QUORUM) SYNAPSE_HISTORY_MAJOR=$(MAJOR) SYNAPSE_HISTORY_RATE=$(or $(RATE),500) SYNAPSE_HISTORY_WORKLOADS='$(WORKLOADS)' \
	  SYNAPSE_HISTORY_ROWS=$(or $(ROWS),1000000) SYNAPSE_HISTORY_CELLS=$(CELLS) SYNAPSE_HISTORY_REGIONS=$(REGIONS) SYNAPSE_HISTORY_RESTORES=$(RESTORES) SYNAPSE_HISTORY_FAULTS=$(or $(FAULTS),all) \
	  cargo test --quiet --profile $(or $(PROFILE),release) --workspace --test history --test reference -- --nocapture no_history

suites: programs ## The test suites of PostgreSQL and of six drivers, directly and through the endpoint (Debian; SUITES=asyncpg)
	@.ci/prerequisites test
	@python3 bin/tests/suites/run.py target/release/synapsectl $(SUITES)

applications: programs ## Eight real applications answer as on one server while the writer changes (Debian, as root; APPLICATIONS=gitea)
	@.ci/prerequisites test
	@python3 -B bin/tests/unmodified/run.py target/release/synapsectl $(APPLICATIONS)

.PHONY: sharded-applications
sharded-applications: programs ## Compares four ORMs and six applications on two cells with one server (Debian, as root; APPLICATIONS=gitea)
	@.ci/prerequisites test
	@python3 -B bin/tests/unmodified/sharded.py target/release/synapsectl $(APPLICATIONS)

.PHONY: sharded-schemas
sharded-schemas: programs ## Six public schemas are sharded over two cells, with no changed column or key (Debian)
	@.ci/prerequisites test
	@python3 -B bin/tests/unmodified/schemas.py target/release/synapsectl

regress: programs ## PostgreSQL's regression files travel, statement by statement (MAJORS='15 16 17 18' FILES=alter_table)
	@.ci/prerequisites test
	@for major in $(MAJORS); do PYTHONPATH=.servers/python python3 bin/tests/regress/run.py target/release/synapsectl \
	  $$major "$$(realpath .servers/$${major/16/vector}/bin)" $(FILES); done

.PHONY: regress-switchovers
regress-switchovers: ## Three nodes equal one server after PostgreSQL's regression files and switchovers (Debian; MAJORS=15 FILES=alter_table)
	@.ci/prerequisites test
	@$(if $(PROGRAMS),,$(MAKE) --no-print-directory programs)
	@for major in $(MAJORS); do PYTHONPATH=.servers/python:bin/tests/suites python3 -B bin/tests/regress/switchovers.py \
	  $(or $(PROGRAMS),target/release)/synapsectl $$major .servers/$${major/16/vector}/bin $(FILES); done

.PHONY: type-oids
type-oids: ## Renumbered types pass PostgreSQL's regression files, amcheck, dumps and pg_upgrade (SERVERS='14 15 vector 17 18 postgis')
	@.ci/prerequisites test && .ci/prerequisites postgis
	@$(if $(PROGRAMS),,$(MAKE) --no-print-directory programs)
	@for server in $(or $(SERVERS),14 15 vector 17 18 postgis); do python3 -B bin/tests/regress/oids.py \
	  $(abspath $(or $(PROGRAMS),target/release))/synapsed "$$(realpath .servers/$$server/bin)" "$$(realpath .servers/18/bin)"; done

.PHONY: queries
queries: ## Three cells answer as one server (MAJORS=18 SUITES='tpch tpch-mixed tpcds regress generated' COUNT=100000 SEED=s FLAGS=--moves)
	@.ci/prerequisites test
	@$(if $(PROGRAMS),,$(MAKE) --no-print-directory programs)
	@for major in $(MAJORS); do PYTHONPATH=.servers/python python3 -B bin/tests/queries/run.py $(or $(PROGRAMS),target/release)/synapsectl \
	  $$major .servers/$${major/16/vector}/bin $(or $(SUITES),tpch tpch-mixed tpcds regress generated) \
	  $(if $(COUNT),--count $(COUNT)) $(if $(SEED),--seed $(SEED)) $(FLAGS); done

soak-archive: ## Receiver, store and server killed (KILLS=150): what was acknowledged is in the archive
	@.ci/prerequisites test
	@cargo build --quiet -p synapse-bin-backup --examples
	@SYNAPSE_KILLS=$(KILLS) cargo test --quiet -p synapse-bin-backup --test on_postgres -- --nocapture whatever_is_killed

soak-pitr: ## Random recovery targets, and clusters that go back in time (TARGETS=1000 LIVES=100 SEED=s)
	@.ci/prerequisites test
	@SYNAPSE_PITR_TARGETS=$(TARGETS) SYNAPSE_PITR_LIVES=$(LIVES) $(if $(SEED),SYNAPSE_PITR_SEED=$(SEED)) \
	  cargo test --quiet -p synapse-backup-restore --test on_postgres -- --nocapture stock_recovery each_moment_of_a_life
	@SYNAPSE_PITR_LIVES=$(LIVES) $(if $(SEED),SYNAPSE_PITR_SEED=$(SEED)) \
	  cargo test --quiet -p synapse-bin-backup --test on_postgres -- --nocapture each_moment_of_a_life

bench: programs ## Every benchmark, and the report
	@.ci/prerequisites bench
	@cargo run --quiet --release -p synapse-benchmarks -- all

bench-%: programs ## One benchmark by name (FLAGS=--quick)
	@.ci/prerequisites bench
	@cargo run --quiet --release -p synapse-benchmarks -- $* $(FLAGS)

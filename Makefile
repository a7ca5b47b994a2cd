# `make help` lists the targets. Variables: DURATION, NODES and SHARDS for demo; SEEDS and FROM for sim;
# MINUTES, ROUNDS and SEED for soak; KILLS for soak-archive; TARGETS, LIVES and SEED for soak-pitr;
# PROGRAMS, a directory, for test-install; PART for test-long.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.PHONY: help demo demo-down test test-long test-install deb check lint surface rings sim sim-mutants upgrade test-upgrade soak soak-volume soak-schema soak-failover regress suites applications soak-archive soak-pitr bench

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
# The releases that users have. Each has a test of its own in bin/tests/upgrade.
RELEASES ?= f56b5d0 2613dd2
RELEASED := target/released
LONG = $(shell sed -n 's/^[a-z].*/test(=&) |/p' .config/long-tests) none()
export SYNAPSE_DEMO_DIR
# Test clusters live in memory if there is room. Soaks run on a disk, where commits take their real time.
soak soak-schema soak-failover: export SYNAPSE_TEST_DIR ?= /tmp
# Tests then write all their rows, run all their rounds, and do not pace their loads.
soak soak-volume soak-schema soak-failover: export SYNAPSE_FULL_VOLUME = 1

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z%-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ## A cluster under load on every node at once, a failover, a second cell, and proof that nothing is lost (DURATION=20 NODES=3 SHARDS=yes)
	@.ci/prerequisites demo
	@[ -e target/demo/synapsectl ] || echo 'Building SynapseDB: about five minutes on two cores, this once.'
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
	cargo clippy --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --quiet

lint: ## Python, the scripts of the gate, licences and sources of dependencies
	@.ci/prerequisites test
	@.ci/lint

test: ## Check, lint, all but the long tests with real PostgreSQL, a short demo
	@.ci/prerequisites test
	@$(MAKE) --no-print-directory lint check
	@# The demo runs the programs that the tests have built, and is a separate end: keep the tests' own summary for the last line.
	@# Tests that do not say which server they want get PostgreSQL 15, wherever it is on this machine.
	@fifteen=$$(cd .servers/15/bin && pwd -P); export PG_BIN=$${PG_BIN:-$$fifteen} SYNAPSE_PG_BIN=$$fifteen; \
	  set +e; log=$$(mktemp); cargo nextest run --workspace -E 'not ($(LONG))' 2>&1 | tee "$$log"; outcome=$$?; set -e; \
	  $(MAKE) --no-print-directory rings || true; \
	  echo 'the slowest tests:'; .ci/slowest "$$log" || true; \
	  export SYNAPSE_DEMO_DIR=$$(mktemp -d /tmp/synapse-test-demo.XXXXXX)/demo; chmod 755 "$${SYNAPSE_DEMO_DIR%/demo}"; \
	  demo=0; target/debug/synapsectl demo --duration 5 --shards || demo=$$?; \
	  target/debug/synapsectl demo --down || true; rm -rf "$${SYNAPSE_DEMO_DIR%/demo}"; \
	  [ $$demo = 0 ] && echo 'demo: passed' || echo 'demo: FAILED'; \
	  grep -E 'tests? run:' "$$log" | tail -1 | sed 's/^ *Summary *//' || true; rm -f "$$log"; \
	  [ $$outcome = 0 ] && [ $$demo = 0 ]

test-long: ## The long tests that make test leaves out (PART=3/8 runs an eighth of them)
	@.ci/prerequisites test
	@fifteen=$$(cd .servers/15/bin && pwd -P); PG_BIN=$${PG_BIN:-$$fifteen} SYNAPSE_PG_BIN=$$fifteen \
	  cargo nextest run --workspace -E '$(LONG)' $(if $(PART),--partition slice:$(PART))

test-install: ## Image, Compose files, chart, package, page and alerts on a real Docker engine (Debian, as root)
	@.ci/install-prerequisites
	@$(if $(PROGRAMS),,cargo nextest list --workspace --cargo-quiet >/dev/null)
	@docker/tests/run $(or $(PROGRAMS),target/debug)

deb: ## The Debian package, in target/debian
	@.ci/prerequisites build
	@cargo build --profile dist --locked -p synapse-bin -p synapse-bin-backup
	@rm -f target/debian/*.deb
	@bin/debian/build target/dist target/debian

surface: ## Add new commands, keys, routes, metrics and SQL to the snapshots of what must not change
	@SYNAPSE_SURFACE=record cargo nextest run --workspace --test on_postgres no_released_

rings: ## Count the tests of each ring
	@.ci/rings

sim: ## Seeded simulation (SEEDS=n FROM=s, FLAGS=… as a replay line says); exit 1 and a one-line replay on failure
	@cargo run --quiet --profile sim -p synapse-engine-sim --bin sim -- --seeds $(SEEDS) --from $(FROM) $(FLAGS)

sim-mutants: ## Show that the simulation finds faults that are put in on purpose (SEEDS=n of each world)
	@cargo run --quiet --profile sim -p synapse-engine-sim --features mutants --bin sim -- --mutant all --seeds $(SEEDS)

upgrade: ## A cluster of each release is upgraded node by node, under load; builds these once (RELEASES=2613dd2)
	@.ci/prerequisites test
	@for release in $(RELEASES); do home=$(CURDIR)/$(RELEASED)/$$release; \
	  [ -e $$home/tree ] || git worktree add --force --detach $$home/tree $$release; \
	  (cd $$home/tree && cargo build --quiet -p synapse-bin --target-dir ../build); \
	  SYNAPSE_RELEASED=$$home/build/debug/synapsed cargo nextest run --workspace --test upgrade "of_$$release"; done

test-upgrade: upgrade ## The same, and the package takes over a node of the released programs (Debian, as root)
	@SYNAPSE_RELEASED_PROGRAMS=$(CURDIR)/$(RELEASED)/$(firstword $(RELEASES))/build/debug $(MAKE) --no-print-directory test-install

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
history: ## Checks what clients are told while faults overlap (as root; MINUTES=60 SEED=s NODES=3 CELLS=1 QUORUM=durable MAJOR=15 RATE=500 FAULTS=all)
	@.ci/prerequisites test
	@# With the test `reference` the programs of the backups are built, which restore the points of several cells.
	@SYNAPSE_HISTORY_MINUTES=$(MINUTES) SYNAPSE_HISTORY_SEED=$(or $(SEED),$$((RANDOM << 15 | RANDOM))) SYNAPSE_HISTORY_NODES=$(NODES) \
	  SYNAPSE_HISTORY_QUORUM=$(QUORUM) SYNAPSE_HISTORY_MAJOR=$(MAJOR) SYNAPSE_HISTORY_RATE=$(or $(RATE),500) \
	  SYNAPSE_HISTORY_CELLS=$(CELLS) SYNAPSE_HISTORY_FAULTS=$(or $(FAULTS),all) \
	  cargo test --quiet --profile $(or $(PROFILE),release) --workspace --test history --test reference -- --nocapture no_history

suites: ## The test suites of PostgreSQL and of six drivers, directly and through the endpoint (Debian; SUITES=asyncpg)
	@.ci/prerequisites test
	@cargo build --quiet --release -p synapse-bin
	@python3 bin/tests/suites/run.py target/release/synapsectl $(SUITES)

applications: ## Eight real applications answer as on one server while the writer changes (Debian, as root; APPLICATIONS=gitea)
	@.ci/prerequisites test
	@cargo build --quiet --release -p synapse-bin
	@python3 -B bin/tests/unmodified/run.py target/release/synapsectl $(APPLICATIONS)

regress: ## PostgreSQL's regression files travel, statement by statement (MAJORS='15 16 17 18' FILES=alter_table)
	@.ci/prerequisites test
	@cargo build --quiet --release -p synapse-bin
	@for major in $(MAJORS); do PYTHONPATH=.servers/python python3 bin/tests/regress/run.py target/release/synapsectl \
	  $$major "$$(realpath .servers/$${major/16/vector}/bin)" $(FILES); done

.PHONY: queries
queries: ## Three cells answer as one server (MAJORS=18 SUITES='tpch tpch-mixed tpcds regress generated' COUNT=100000 SEED=s FLAGS=--moves)
	@.ci/prerequisites test
	@cargo build --quiet --release -p synapse-bin
	@for major in $(MAJORS); do PYTHONPATH=.servers/python python3 -B bin/tests/queries/run.py target/release/synapsectl \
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

bench: ## Every benchmark, and the report
	@.ci/prerequisites bench
	@cargo build --release -p synapse-bin -p synapse-bin-backup
	@cargo run --quiet --release -p synapse-benchmarks -- all

bench-%: ## One benchmark by name (FLAGS=--quick)
	@.ci/prerequisites bench
	@cargo build --release -p $(if $(filter $*,archive walparse backup restore),synapse-bin-backup,synapse-bin)
	@cargo run --quiet --release -p synapse-benchmarks -- $* $(FLAGS)

# The daily commands; CI runs these and nothing else. A target is here only when it does something.

SHELL := /usr/bin/env bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Where scripts/setup.sh puts Rust when there was none.
export PATH := $(PATH):$(or $(CARGO_HOME),$(HOME)/.cargo)/bin
# In CI the lock file is what is tested, so it must not change on the way.
LOCKED := $(if $(CI),--locked)
# The debug build of pgstead, with the features that the tests turn on, so that `make test` compiles no library again.
BUILD_DEBUG := cargo build $(LOCKED) --workspace --bin pgstead --example features-of-tests
DENY := target/tools/bin/cargo-deny --workspace $(LOCKED)

.PHONY: help
help: ## List these commands
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: setup
setup: ## Install what this machine lacks; says what before it does
	@scripts/setup.sh

.PHONY: build
build: ## Build target/debug/pgstead
	@scripts/setup.sh build
	$(BUILD_DEBUG)

KEEP ?=
.PHONY: demo
demo: ## Three nodes on this machine, the loss of the leader's, and a dropped table: shown live (KEEP=1 stays until Ctrl-C)
	@scripts/setup.sh build postgres
	$(if $(filter-out 0 1,$(KEEP)),$(error KEEP is $(KEEP); expected 1 to keep the nodes running until Ctrl-C, or 0 to end them))
	@$(BUILD_DEBUG)
	@target/debug/pgstead demo $(if $(filter 1,$(KEEP)),--keep)$(if $(filter 0,$(KEEP)),--no-keep)

.PHONY: test
test: ## Run the unit tests, the simulation, and the main job on real Postgres; the last line is the runner's own
	@scripts/setup.sh build postgres runner
	@scripts/test.sh quick "$$ONLY"

# Some tests of a tier, by a part of their names or by a filterset of cargo-nextest. A `$` in it is not make's.
override export ONLY := $(value ONLY)
.PHONY: test-postgres test-wide test-slow
test-postgres: ## Run the tests of replication and of the gateway with real Postgres (ONLY=name for some)
test-wide: ## Run the other tests with real nodes (ONLY=name for some)
test-slow: ## Run the tests in a module `slow`: the virtual machine, Patroni and major upgrades (ONLY=name for some)
test-postgres test-wide test-slow: test-%:
	@scripts/setup.sh $*-tier
	@scripts/test.sh $* "$$ONLY"

PARTS ?=
.PHONY: test-long
test-long: ## Run drivers, upgrades, the package, containers and long faults, as root; not in CI (PARTS=name for some)
	@scripts/setup.sh build postgres runner python
	@scripts/rotation/main.py named $(PARTS)

.PHONY: test-all
test-all: ## Run everything that has not passed on this commit yet, as root: a day; it resumes (BUDGET_MINUTES and PARTS limit a run)
	@scripts/setup.sh build postgres runner python
	@scripts/rotation/main.py all $(if $(filter file,$(origin BUDGET_MINUTES)),,--minutes="$(BUDGET_MINUTES)") $(PARTS)

.PHONY: evidence
evidence: ## Write docs/reference/evidence.md and tests/results.jsonl from the history of `make test-all`: what passed, what failed and what did not run
	@scripts/setup.sh python
	@scripts/rotation/evidence.py

BUDGET_MINUTES ?= 15
.PHONY: test-some
test-some: ## Run what failed, what is near the changes, and what passed longest ago, for BUDGET_MINUTES, as root
	@scripts/setup.sh build postgres runner python
	@scripts/rotation/main.py some --minutes="$(BUDGET_MINUTES)"

LONG ?=
.PHONY: test-images
test-images: ## Make the tests' OCI images in target/test-images (LONG=1 adds Postgres 17 and two minor versions)
	@scripts/setup.sh postgres test $(if $(LONG),images)

SEEDS ?= 200
START ?= 1
.PHONY: sim
sim: ## Simulate SEEDS courses of faults from seed START on (KIND=--combined picks a kind, VERBOSE=1 tells each); the last line is the verdict
	@scripts/setup.sh build
	@cargo run --quiet --release $(LOCKED) -p pgstead-sim --bin sim -- $(KIND) --seeds $(SEEDS) --start $(START) $(if $(VERBOSE),--verbose)

.PHONY: faults
faults: ## Run the tests with real faults in their long form, as root: about 45 minutes
	@scripts/setup.sh build postgres test pinned-16 pinned-18
	@scripts/faults.sh $(LOCKED)

SEED ?= 1
COURSE ?=
.PHONY: operator
operator: ## Run random commands and faults on real nodes for MINUTES from SEED on, as root (COURSE=file repeats a failed course)
	@scripts/setup.sh build postgres test pinned
	@$(if $(PGSTEAD_BIN),,$(BUILD_DEBUG))
	@PGSTEAD_BIN=$(or $(PGSTEAD_BIN),target/debug/pgstead) target/python/bin/python -B tests/cluster/random_operator/main.py \
		--postgres-bin target/postgres/15.18/bin --postgres-bin target/postgres/17.10/bin \
		--seed $(SEED) --minutes $(MINUTES) --keep-going $(if $(COURSE),--replay $(COURSE))

.PHONY: drill
drill: ## Run the library of drills on this machine, as root, and print each write gap
	@scripts/setup.sh build postgres faults
	@PGSTEAD_REPORT=target/drill ci/drill.sh --all

.PHONY: drill-random
drill-random: ## Run random faults on real Postgres for MINUTES from SEED, as root, and keep a drill file of each failure
	@scripts/setup.sh build postgres faults
	@$(if $(PGSTEAD_BIN),,$(BUILD_DEBUG))
	@$(or $(PGSTEAD_BIN),target/debug/pgstead) drill random --minutes $(MINUTES) --seed $(SEED) --keep-going \
		--report target/drill-random $(if $(POSTGRES_BIN),--postgres-bin $(POSTGRES_BIN))

MUTANTS ?=
MUTANT_SEEDS ?= 10000
.PHONY: sim-mutants
sim-mutants: ## Remove one protocol rule after another from a copy and see the simulation notice (hours; MUTANTS=name for some)
	@scripts/setup.sh build
	@cargo run --quiet $(LOCKED) -p pgstead-sim --bin mutants -- --root . --seeds $(MUTANT_SEEDS) $(MUTANTS)

.PHONY: model
model: ## Search every state of small clusters, larger ones than `make test` does (minutes to an hour)
	@scripts/setup.sh build
	@cargo run --quiet --release $(LOCKED) -p pgstead-model --bin model

.PHONY: screenshots
screenshots: ## Check and photograph every page of the console with invented data, into target/screenshots (5 minutes)
	@scripts/setup.sh build test
	@cargo build $(LOCKED) --workspace --example sample-console
	@target/python/bin/python -B tests/browser/gallery.py target/debug/examples/sample-console target/screenshots

.PHONY: drivers
drivers: ## Try the printed connection strings on the real drivers, against real nodes
	@tests/drivers/run.sh $(LOCKED)

.PHONY: switchovers
switchovers: ## Switch over 100 times while the real drivers write, and expect no error (SWITCHOVERS=n for another number)
	@TRY=tests/drivers/switchovers/try.sh tests/drivers/run.sh $(LOCKED)

.PHONY: suites
suites: ## Run the suites of three drivers and of Postgres directly and through the gateway, as root (SUITE=asyncpg MODE=pooled for some)
	@tests/suites/run.sh $(LOCKED)

# The earlier releases: 0.1.0, 0.2.0, a later build that calls itself 0.2.0 too, and 1.0.0.
FROM ?= 2d6163f bce2dfa d7676c0c 7e279fe6
.PHONY: upgrade
upgrade: ## Upgrade a deployment of each commit in FROM to this build, host by host, while clients write
	@scripts/setup.sh build postgres
	@for commit in $(FROM); do FROM=$$commit scripts/upgrade.sh $(LOCKED); done

.PHONY: try-reboot
try-reboot: ## Reboot the leader's host under a writer, with systemd in namespaces, as root
	@scripts/setup.sh build postgres systemd
	@$(BUILD_DEBUG)
	@scripts/try-reboot.sh

# `package` and the trials of its files use a build of the profile dist, or the binary that PGSTEAD_BIN names.
ARCH :=
.PHONY: package
package: ## Build the Debian package, the RPM and an archive with the binary into target/package, and their symbols (ARCH=arm64 for Arm)
	@scripts/setup.sh package
	@scripts/package.sh "$(ARCH)"

.PHONY: release
release: ## Make all files of a release in target/publish, from a tagged commit that has passed everything (SIGNING_KEY=fingerprint signs)
	@scripts/setup.sh python
	@scripts/release.sh

.PHONY: try-package
try-package: ## Install, drill, upgrade and remove the package on three clean Debian 12 containers with systemd, as root
	@scripts/setup.sh package docker
	@scripts/with-docker.sh scripts/try-package.sh

.PHONY: try-ansible
try-ansible: ## Install, repeat and upgrade with the Ansible role on three hosts with systemd in namespaces, as root
	@scripts/setup.sh package postgres ansible
	@scripts/try-ansible.sh

.PHONY: try-readme
try-readme: ## Run the README's commands for an installation on one host with systemd in namespaces, as root
	@scripts/setup.sh package postgres systemd
	@scripts/try-readme.sh

SUITES ?= bookworm trixie
.PHONY: try-debian
try-debian: ## Run `make demo`, `make test` and the README's installation as a user with sudo in a fresh root of Debian 12 and 13, as root: hours
	@scripts/setup.sh build runner debootstrap
	@for suite in $(SUITES); do \
		rm -rf --one-file-system target/debian-$$suite; \
		scripts/in-debian.sh $$suite 'make demo; make test; make package; sudo PGSTEAD_BIN=target/dist/pgstead make try-readme'; \
		rm -rf --one-file-system target/debian-$$suite; \
	done

.PHONY: docker
docker: ## Build the image without a registry, start docker/compose.yaml and drill it, as root
	@scripts/setup.sh docker
	@scripts/with-docker.sh scripts/try-docker.sh

.PHONY: try-ci
try-ci: ## Run the steps of the GitHub action, the GitLab template and ci/drill.sh in clean containers, as root
	@scripts/setup.sh docker
	@scripts/with-docker.sh scripts/try-ci.sh

BODIES ?=
# As in tests/vm/src/bin/vm.rs.
VM_RELEASE_SCRIPTS := three-nodes-on-lvm.sh mesh.sh power-cuts.sh demo.sh cpu-shares.sh
.PHONY: vm
vm: ## Run the volume suite and nodes on real LVM in a virtual machine (BODIES=name for some, BODIES=all for more)
	@scripts/setup.sh build vm $(if $(filter all major% upgrade,$(BODIES)),pinned)
	@$(BUILD_DEBUG) --quiet --bin vm --bin vm-guest
	@$(if $(strip $(foreach name,$(or $(BODIES),all),$(findstring $(name),all $(VM_RELEASE_SCRIPTS)))),$(if $(PGSTEAD_BIN),true,cargo build $(LOCKED) --release -p pgstead --bin pgstead))
	@target/debug/vm $(BODIES)

.PHONY: vm-arm64
vm-arm64: ## Run the demo, backups and restores with the build for arm64, in a virtual machine with that processor (BODIES=name for other scripts)
	@scripts/setup.sh build vm-arm64
	@$(BUILD_DEBUG) --quiet --bin vm
	@binary=$$(scripts/binary.sh arm64) && PGSTEAD_BIN=$$binary target/debug/vm --arm64 $(or $(BODIES),demo.sh backups.sh)

.PHONY: verify
verify: ## Check format, lints, dependencies and the repository itself; never writes
	@scripts/setup.sh build runner verify
	cargo fmt --all --check
	scripts/lint-scripts.sh
	python3 -B -m unittest discover --quiet --start-directory scripts/rotation/tests
	scripts/lint-rust.sh $(LOCKED)
	$(DENY) --log-level error check --hide-inclusion-graph bans licenses sources
	cargo test $(LOCKED) --quiet --workspace --test tidy

.PHONY: advisories
advisories: ## Check dependencies against the RustSec database (fetched from GitHub)
	@scripts/setup.sh build verify
	$(DENY) check advisories

.PHONY: fix
fix: ## Format, and apply what clippy can mend by itself
	@scripts/setup.sh build verify
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

.PHONY: bless
bless: ## Rewrite the golden files from what the code does now; commit only a diff that you understand
	@scripts/setup.sh build postgres test
	INSTA_UPDATE=always INSTA_FORCE_PASS=1 PGSTEAD_BLESS=1 scripts/test.sh quick
	git status --short

# With BUILD=debug, the benchmarks use the build of `make test`. With BUILD=dist, they use that of the packages.
BUILD ?= release
BUILD_BENCH = $(if $(filter debug,$(BUILD)),$(BUILD_DEBUG) --bin bench,cargo build $(LOCKED) --profile $(BUILD) -p pgstead -p pgstead-bench)
BENCH = target/$(BUILD)/bench
# Another pgstead binary that `bench-failover`, `bench-gateway`, `bench-logins` and `bench-scale PARTS=idle` measure in turn with this build.
BESIDE ?=

# Rounds of `bench-failover`: each takes about a minute. FAULTS=switchover,node_killed measures only those.
# The fault node_cut_off runs only if FAULTS names it, and needs root. PATIENCE=fast replaces the default wait for a silent host.
ROUNDS ?= 20
FAULTS ?=

.PHONY: bench-failover
bench-failover: ## Measure failovers beside a plain Postgres pair, and the cost of management at rest
	@scripts/setup.sh build postgres
	$(BUILD_BENCH)
	ROUNDS=$(ROUNDS) FAULTS=$(FAULTS) BESIDE="$(BESIDE)" $(BENCH) failover

.PHONY: bench-console
bench-console: ## Measure failovers with and without streams, open pages, a dead webhook and hanging hooks; and each page
	@scripts/setup.sh build postgres
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),10,$(ROUNDS)) $(BENCH) console
	cargo build --release $(LOCKED) -p pgstead -p pgstead-console --example sample-console
	scripts/time-pages.sh target/release/examples/sample-console 1000 30

.PHONY: bench-logins
bench-logins: ## Measure logins per second through a gateway, with channel binding (BESIDE names a binary to compare with)
	@scripts/setup.sh build postgres
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),10,$(ROUNDS)) BESIDE="$(BESIDE)" $(BENCH) logins

.PHONY: bench-gateway
bench-gateway: ## Measure the gateway beside direct connections, PgBouncer and HAProxy (PARTS=selects,memory,pauses,schema for some)
	@scripts/setup.sh build postgres
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),10,$(ROUNDS)) BESIDE="$(BESIDE)" scripts/bench-gateway.sh $(BENCH) gateway

# The delays a-b, a-c and b-c of `bench-regions`, in ms.
ROUND_TRIPS ?= 30,80,150

.PHONY: bench-regions
bench-regions: ## Measure three distant regions beside the same nodes without delay, as root (PARTS=failover,copy for some)
	@scripts/setup.sh build postgres test
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),3,$(ROUNDS)) MEGABYTES=$(if $(filter file,$(origin MEGABYTES)),100,$(MEGABYTES)) \
		ROUND_TRIPS=$(ROUND_TRIPS) $(BENCH) regions

MINUTES ?= 30

.PHONY: bench-history
bench-history: ## Measure the history's cost, the tuning's gain, and the findings in MINUTES of pgbench (PARTS=cost,idle,tuning,quiet for some)
	@scripts/setup.sh build postgres
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),5,$(ROUNDS)) MINUTES=$(MINUTES) $(BENCH) history

.PHONY: bench-calm
bench-calm: ## Count changes of leader that nobody needed, under more load than the machine has cores
	@scripts/setup.sh build postgres
	$(BUILD_BENCH)
	MINUTES=$(MINUTES) $(BENCH) calm

# Of the larger database that is snapshotted, forked and copied, in the machine. PARTS names parts of it: plain, stall, copies, replica, room, members.
MEGABYTES ?= 2048

.PHONY: bench-volumes
bench-volumes: ## Measure snapshots, forks and thin volumes beside plain disks and pg_basebackup, in the virtual machine
	@scripts/setup.sh build vm
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),5,$(ROUNDS)) MEGABYTES=$(MEGABYTES) $(BENCH) volumes

.PHONY: bench-upgrade
bench-upgrade: ## Measure upgrades and imports beside pg_upgrade, pg_basebackup and a switchover (PARTS=pause,bytes for some)
	@scripts/setup.sh build postgres pinned
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),3,$(ROUNDS)) MEGABYTES=$(MEGABYTES) $(BENCH) upgrade

.PHONY: bench-runtimes
bench-runtimes: ## Measure pgbench and failovers in a container beside a plain process, as root (PARTS=boot: a microVM beside bare QEMU)
	@scripts/setup.sh build postgres $(if $(PARTS),test vm)
	$(BUILD_BENCH)
	ROUNDS=$(ROUNDS) PARTS=$(PARTS) $(BENCH) runtimes

.PHONY: bench-scale
bench-scale: ## Measure 100 and 1,000 nodes, idle nodes, a wake, and a warm standby (PARTS=fleet,idle for some; NODES=100)
	@scripts/setup.sh build postgres patroni
	$(BUILD_BENCH)
	ROUNDS=$(if $(filter file,$(origin ROUNDS)),3,$(ROUNDS)) BESIDE="$(BESIDE)" $(BENCH) scale

# The size of the database of `bench-backup`. It needs five times as much disk space. `OPTIONS=--help` lists the script's options.
GIGABYTES ?= 2

.PHONY: bench-backup
bench-backup: ## Measure backups and restores beside pgBackRest and pg_basebackup, as root
	@scripts/setup.sh build postgres test pgbackrest seaweedfs
	cargo build --release $(LOCKED) -p pgstead
	scripts/bench-backup.py target/release/pgstead $(GIGABYTES) $(if $(filter file,$(origin ROUNDS)),3,$(ROUNDS)) $(OPTIONS)

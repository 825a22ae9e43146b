# Fault injection and the other specialized tests. The Makefile includes this file.

# How long `make fuzz` gives each fuzz target.
FUZZ_SECONDS ?= 60

# The outages that `make recordings` records, by name.
OUTAGES ?= all

# The fault tests write their results, the histories of failures and the report to this directory.
CHAOS := $(TARGET)/debug/quorate-chaos
CHAOS_OUT := $(TARGET)/chaos
SEED ?= 1
COUNT ?= 200
# How many schedules to run for each mutant. With 40 or fewer, the search stops at the first one that catches it.
SEEDS ?= 100
FOR ?= 1h
# `make chaos` writes this page up to the heading of the soak test, and `make chaos-long SOAK=yes` writes the rest.
# The figures that the page leaves out are in $(CHAOS_OUT)/report.md.
RELIABILITY := docs/dev/reliability.md
SOAK_SECTION := /^\#\# Soak test$$/,$$

OPERATOR_RELEASE = $(call earlier-builds,$(PREVIOUS_RELEASE))

.PHONY: recordings chaos chaos-sim chaos-many chaos-traitor chaos-mutants chaos-operator chaos-long mutants fuzz test-hsm test-witness

recordings: build
	@deploy/prerequisites.sh test
	@QUORATE_RECORD=$(OUTAGES) cargo test --workspace --locked --test e2e -- --include-ignored status::outages::the_recordings

# One at a time, because the report has their times.
chaos: build
	@deploy/prerequisites.sh test-all
	@$(OPERATOR_RELEASE) && $(TARGET)/debug/run-tests all scenarios:: mutants:: chaos-report --jobs 1
	@$(call publish-reliability,$(CHAOS_OUT)/reliability.md,$(RELIABILITY))

# $(call publish-reliability,FILE_WITH_REPORT,FILE_WITH_SOAK_SECTION)
publish-reliability = report=$$(sed '$(SOAK_SECTION)d' $(1)) && soak=$$(sed '$(SOAK_SECTION)!d' $(2)) && \
	printf '%s\n' "$$report" $${soak:+"" "$$soak"} >$(RELIABILITY)

chaos-sim: build
	@$(CHAOS) sim --seed $(SEED) --count $(COUNT) --threads $$(nproc) --coverage

# In four parts, so that a failure shows sooner.
chaos-many:
	@deploy/prerequisites.sh build
	@cargo build --release --workspace --locked --bin quorate --bin quorate-chaos
	@for seed in 1 2501 5001 7501; do \
		$(TARGET)/release/quorate-chaos sim --seed $$seed --count 2500 --threads $$(nproc) || exit; \
	done
	@$(TARGET)/release/quorate-chaos sim --theme rivals --count 1000 --threads $$(nproc)
	@$(TARGET)/release/quorate-chaos sim --theme bakers --count 1000 --threads $$(nproc)
	@$(TARGET)/release/quorate-chaos sim --theme devices --count 500 --threads $$(nproc)
	@$(TARGET)/release/quorate-chaos sim --theme combined --count 5000 --threads $$(nproc)
	@$(TARGET)/release/quorate-chaos sim --theme slow --count 1000 --threads $$(nproc) --coverage

chaos-traitor:
	@deploy/prerequisites.sh build
	@cargo build --release --workspace --locked --bin quorate --bin quorate-chaos
	@$(TARGET)/release/quorate-chaos sim --theme traitor --count 10000 --threads $$((4 * $$(nproc))) --coverage

# Only this test contains the mutants.
chaos-mutants:
	@deploy/prerequisites.sh build
	@QUORATE_MUTANT_SEEDS=$(SEEDS) cargo test --workspace --locked --features chaos/mutants --test mutants

# Most runs wait, so three share each core.
chaos-operator: COUNT = 100
chaos-operator: build
	@deploy/prerequisites.sh test
	@$(OPERATOR_RELEASE) && $(CHAOS) operator --seed $(SEED) --count $(COUNT) --jobs $(or $(JOBS),$$((3 * $$(nproc))))

ifeq ($(SOAK),yes)
# A run that misses a target is published too. One that is cut short writes no soak.md.
chaos-long: build deb
	@deploy/prerequisites.sh test-all
	@rm -rf $(CHAOS_OUT)/package $(CHAOS_OUT)/soak.md && mkdir -p $(CHAOS_OUT)
	@dpkg-deb --extract target/package/quorate_$(VERSION)-*.deb $(CHAOS_OUT)/package
	@earlier=$$(tests/scripts/earlier-build.sh $(PREVIOUS_RELEASE)) && \
	$(CHAOS) long $(FOR) --seed $(SEED) --soak-from "$$earlier" --program $(CHAOS_OUT)/package/usr/bin/quorate; \
	status=$$?; [ -e $(CHAOS_OUT)/soak.md ] && $(call publish-reliability,$(RELIABILITY),$(CHAOS_OUT)/soak.md) && exit $$status
else
chaos-long: build
	@deploy/prerequisites.sh test-all
	@$(CHAOS) long $(FOR); status=$$?; $(CHAOS) report $(CHAOS_OUT)/run.json && exit $$status
endif

mutants: $(CARGO_MUTANTS)
	env -u CARGO_TARGET_DIR $(CARGO_MUTANTS) mutants --package rules --package tezos $(ARGS)

fuzz:
	@tests/scripts/fuzz.sh $(FUZZ_SECONDS)

TOKENS := cargo test --locked --package hsm --test tokens -- --include-ignored --nocapture

# The shell reads QUORATE_TOKEN, because make would replace a `$` in the PIN.
test-hsm:
	@if [ -n "$$QUORATE_TOKEN" ]; then deploy/prerequisites.sh build && $(TOKENS) your_own; \
	else deploy/prerequisites.sh test-all && $(KRYOPTIC) && $(TOKENS); fi

test-witness: build
	@QUORATE_WITNESS_RUNS=100 cargo test --workspace --locked --test e2e -- --include-ignored status::chain_monitor::runs --nocapture

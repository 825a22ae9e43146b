# The linters and other tools, each at a pinned version. The Makefile includes this file.

CARGO_DENY_VERSION := 0.22.3
CARGO_DENY := $(CACHE)/tools/cargo-deny-$(CARGO_DENY_VERSION)/bin/cargo-deny
CARGO_MUTANTS_VERSION := 27.1.0
CARGO_MUTANTS := $(CACHE)/tools/cargo-mutants-$(CARGO_MUTANTS_VERSION)/bin/cargo-mutants
ACTIONLINT_VERSION := 1.7.12
ACTIONLINT := $(CACHE)/tools/actionlint-$(ACTIONLINT_VERSION)/actionlint
RUFF_VERSION := 0.17.8
RUFF := $(CACHE)/tools/ruff-$(RUFF_VERSION)/bin/ruff
MYPY_VERSION := 2.5.0
MYPY := $(CACHE)/tools/mypy-$(MYPY_VERSION)
ANSIBLE_LINT_VERSION := 26.11.1
ANSIBLE_LINT := $(CACHE)/tools/ansible-lint-$(ANSIBLE_LINT_VERSION)

.PHONY: tools

tools: $(CARGO_DENY)

# Compiled in a temporary directory, because it shares nothing with our crates. Optimizing would cost more time than it saves.
$(CARGO_DENY): TOOL_VERSION := $(CARGO_DENY_VERSION)
$(CARGO_MUTANTS): TOOL_VERSION := $(CARGO_MUTANTS_VERSION)
$(CARGO_DENY) $(CARGO_MUTANTS):
	@deploy/prerequisites.sh build
	@echo 'compiling $(@F) once; this takes about 2 minutes on 2 cores'
	@CARGO_TARGET_DIR=$(CACHE)/tools/target cargo install --locked --debug --quiet --root $(@D:/bin=) \
		--version $(TOOL_VERSION) $(@F)
	@rm -rf $(CACHE)/tools/target
	@touch $@

$(RUFF):
	@deploy/prerequisites.sh lint
	@python3 -m pip install --quiet --upgrade --target $(@D:/bin=) ruff==$(RUFF_VERSION)

$(MYPY):
	@deploy/prerequisites.sh lint
	@python3 -m pip install --quiet --target $@ mypy==$(MYPY_VERSION)

$(ANSIBLE_LINT):
	@deploy/prerequisites.sh lint
	@python3 -m pip install --quiet --target $@ ansible-lint==$(ANSIBLE_LINT_VERSION)

$(ACTIONLINT):
	@deploy/prerequisites.sh lint
	@GOBIN=$(@D) go install github.com/rhysd/actionlint/cmd/actionlint@v$(ACTIONLINT_VERSION)

# Builds, tests and publishes a release. The Makefile includes this file.

VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
RELEASED := tests/released/$(VERSION)

RELEASE_TABLE := tests/compatibility/releases.txt
# The versions in that table, oldest first.
ALL_RELEASES := $(shell awk '/^[0-9a-f]/ { print $$1 }' $(RELEASE_TABLE))
# The oldest version that can run beside this one.
PREVIOUS_RELEASE := $(firstword $(ALL_RELEASES))

.PHONY: deb deb-arm64 dist check-dist test-dist ci publish test-install test-ansible test-compose test-kubernetes released

# The distribution's own Python, because another one may compress with a different zlib than TOOLCHAIN.txt lists.
DIST := deploy/prerequisites.sh dist && /usr/bin/python3 -B deploy/build/release

deb:
	@$(DIST) native target/package

deb-arm64: deb
	@$(DIST) arm64 target/package-arm64
	@tests/scripts/test-arm64.sh $(TARGET)/aarch64-unknown-linux-gnu/release/quorate

dist:
	@$(DIST) all target/dist

# These two test the files that are there, which may also be downloads. The second needs root.
check-dist:
	@tests/scripts/check-dist.sh target/dist

test-dist: check-dist
	@deploy/prerequisites.sh install && deploy/prerequisites.sh compose
	@tests/scripts/test-install.sh packages target/dist/*_amd64.deb
	@$(if $(FROM),tests/scripts/test-install.sh by-hand $(FROM) target/dist/*_amd64.deb)
	@tests/scripts/test-compose.sh "$$PWD"/target/dist/*-image-amd64.tar

# The next two are for the workflow. Many tests need root, and some run our programs as another user.
ci:
	@[ -n "$$GITHUB_ACTIONS" ] || { echo 'this changes the machine, so it is only for the workflow; run .ci/run'; exit 1; }
	rustup toolchain install "$$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
	chmod o+x "$$HOME"
	sudo --preserve-env env "PATH=$$PATH" "HOME=$$HOME" .ci/run

publish:
	@[ '$(TAG)' = v$(VERSION) ] || { echo 'this is version $(VERSION), so TAG must be v$(VERSION)'; exit 1; }
	@deploy/prerequisites.sh publish
	@awk '/^## / { inside = $$2 == "$(VERSION)"; next } inside' CHANGELOG.md | \
		gh release create v$(VERSION) --verify-tag --title 'Quorate $(VERSION)' --notes-file - target/dist/*

# Needs root, because it starts machines with their own systemd. FROM is an earlier package, to test the upgrade from it.
test-install: deb
	@deploy/prerequisites.sh install
	@lintian --fail-on error target/package/*.deb
	@for way in new-keys packages manager tezbake container firewalls by-hand; do tests/scripts/test-install.sh $$way target/package/*.deb || exit; done
	@$(if $(FROM),tests/scripts/test-install.sh by-hand $(FROM) target/package/*.deb)

test-ansible: deb
	@deploy/prerequisites.sh ansible
	@for route in new-keys import; do tests/scripts/test-ansible.sh $$route target/package/*.deb || exit; done

test-compose: deb
	@deploy/prerequisites.sh compose
	@tests/scripts/test-compose.sh

test-kubernetes: IMAGE = target/dist/*-image-*.tar
test-kubernetes:
	@deploy/prerequisites.sh kubernetes
	@tests/scripts/test-kubernetes.sh $(IMAGE)

# Written once for each version. The tests then compare all later versions with it.
released: build
	@rm -rf $(TARGET)/released && mkdir $(TARGET)/released
	@QUORATE_RELEASED=$(TARGET)/released cargo test --workspace --locked --lib --test e2e -- \
		every_released_command_and_option_exists every_released_field_route_and_metric_exists
	@mkdir $(RELEASED)
	@cp deploy/node.toml $(TARGET)/released/* $(RELEASED)/
	@ls -l $(RELEASED)

#!/bin/sh
# Builds `quorate` from earlier releases, for the tests of upgrades, and prints the paths of the programs. There is no file at the path of a
# release whose commit git does not have, so its tests are skipped. `make` runs this after `make build`.
#
#   tests/scripts/earlier-build.sh VERSION...
set -eu
cd "$(dirname "$0")/../.."
ROCKSDB_LIB_DIR=$(ROCKSDB_UNOPTIMIZED=yes deploy/rocksdb.sh)
export ROCKSDB_LIB_DIR
build=$CARGO_TARGET_DIR/earlier
trap 'rm -rf "$build"' EXIT
trap 'exit 1' HUP INT TERM
rm -rf "$build"

# We build in a separate directory, so that `debug/quorate` is never an earlier program, not even after an interrupted build. It starts with
# a copy of the compiled dependencies, and uses the features and the profile of the tests, so that little has to be compiled again.
create_target_dir() {
	# Only Cargo knows which files belong to our own crates, and those are most of the bytes. So it removes them from a tree of hard links,
	# and we copy the rest. The links themselves won't do, because a build would write through them.
	mkdir -p "$build/links"
	cp -al "$CARGO_TARGET_DIR/debug" "$build/links"
	# Newer versions of Cargo refuse to clean a directory without this tag (https://bford.info/cachedir).
	echo 'Signature: 8a477f597d28d172789f06886806bc55' >"$build/links/CACHEDIR.TAG"
	cargo_in "$build/links" clean --workspace
	cp -a --reflink=auto "$build/links" "$build/target"

	sed -n '/^\[profile.try/q; /^\[profile.dev/,$p' Cargo.toml >"$build/profile.toml"
}

# Runs Cargo with all of its output in one directory, even if the user keeps intermediate files elsewhere.
cargo_in() ( # cargo_in <directory> <argument>...
	export CARGO_TARGET_DIR="$1" CARGO_BUILD_BUILD_DIR="$1"
	shift
	cargo "$@"
)

compile() (
	rm -rf "$build/source"
	mkdir "$build/source"
	git archive "$1" | tar -x -C "$build/source"
	# Cargo identifies our crates by version number and modification time, so it could mistake another commit's output for this one's.
	cargo_in "$build/target" clean --manifest-path "$build/source/Cargo.toml" --workspace
	# Stay in our own directory. In the commit's, Cargo would add its rustflags to ours and recompile every dependency.
	# Few tests run these programs, so optimizing the largest crate would take longer than it saves.
	cargo_in "$build/target" build --manifest-path "$build/source/Cargo.toml" --config "$build/profile.toml" \
		--config profile.dev.package.node.opt-level=0 --workspace --examples --bin quorate
)

table=tests/compatibility/releases.txt
for version; do
	commit=$(awk -v version="$version" '$1 "" == version { print $2 }' $table)
	if [ -z "$commit" ]; then
		echo "there is no release $version; $table lists the versions" >&2
		exit 1
	fi

	program=$CACHE/quorate-$commit
	echo "$program"
	[ ! -e "$program" ] || continue
	if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
		echo "cannot build $version without the Git history, so its tests will be skipped; run: git fetch --unshallow" >&2
		continue
	fi

	# The commits share one directory, so dependencies that we have since dropped are compiled only once.
	[ -d "$build" ] || create_target_dir
	compile "$commit" >&2
	cp "$build/target/debug/quorate" "$program.new"
	mv "$program.new" "$program"
done

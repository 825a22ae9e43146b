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

# We build in a separate directory, so that `debug/quorate` is never an earlier program, not even after an interrupted build. It shares the
# compiled dependencies as hard links, and uses the features and the profile of the tests, so that little has to be compiled again.
create_target_dir() {
	mkdir -p "$build/target/debug"
	# Cargo writes to the files in the first two directories, so they are real copies.
	(cd "$CARGO_TARGET_DIR/debug" && cp -a .fingerprint build "$build/target/debug" && cp -al deps "$build/target/debug")
	sed -n '/^\[profile.try/q; /^\[profile.dev/,$p' Cargo.toml >"$build/profile.toml"
}

compile() (
	rm -rf "$build/source"
	mkdir "$build/source"
	git archive "$1" | tar -x -C "$build/source"
	# Cargo identifies our crates by version number and modification time, so it could mistake another commit's output for this one's.
	cargo clean --manifest-path "$build/source/Cargo.toml" --target-dir "$build/target" --workspace
	# Stay in our own directory. In the commit's, Cargo would add its rustflags to ours and recompile every dependency.
	# Few tests run these programs, so optimizing the largest crate would take longer than it saves.
	cargo build --manifest-path "$build/source/Cargo.toml" --target-dir "$build/target" --config "$build/profile.toml" \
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

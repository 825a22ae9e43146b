#!/bin/sh
# Builds `quorate` from earlier commits, for the tests of upgrades, and prints the paths of the programs. There is no file at the path of a
# commit that git does not have, so these tests are skipped. Run `make build` first.
#
#   tests/scripts/earlier-build.sh COMMIT...
set -eu
cd "$(dirname "$0")/../.."
ROCKSDB_LIB_DIR=$(deploy/rocksdb.sh)
export ROCKSDB_LIB_DIR
build=$CARGO_TARGET_DIR/earlier
trap 'rm -rf "$build"' EXIT
trap 'exit 1' HUP INT TERM
for commit; do
	program=$CACHE/quorate-$commit
	if [ ! -e "$program" ] && git cat-file -e "$commit^{commit}" 2>/dev/null; then
		# In a separate directory, so that `debug/quorate` is never the earlier program, not even after an interrupted build. It shares
		# the compiled dependencies as hard links, and has the features and the profile of the tests, so that only our own crates are compiled again.
		rm -rf "$build"
		mkdir -p "$build/source" "$build/target/debug"
		# Cargo writes to the files in the first two directories, so they are real copies.
		(cd "$CARGO_TARGET_DIR/debug" && cp -a .fingerprint build "$build/target/debug" && cp -al deps "$build/target/debug")
		git archive "$commit" | tar -x -C "$build/source"
		sed -n '/^\[profile.try/q; /^\[profile.dev/,$p' Cargo.toml >"$build/profile.toml"
		(cd "$build/source" && CARGO_TARGET_DIR=$build/target cargo build --config ../profile.toml --workspace --examples --bin quorate >&2)
		cp "$build/target/debug/quorate" "$program.new"
		mv "$program.new" "$program"
	fi
	echo "$program"
done

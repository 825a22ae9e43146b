#!/bin/sh
# Forces Cargo to rebuild our crates if the last build came from a different checkout. All checkouts
# share one target directory, and Cargo only compares timestamps. Without this script, an unpacked
# source archive would reuse another checkout's binaries, whose tests read their data from there.
set -eu
cd "$(dirname "$0")/../.."
mkdir -p "$CARGO_TARGET_DIR"
# The fault-injection tests locate the target directory by this file, but Cargo only writes it when
# it creates the directory itself.
echo 'Signature: 8a477f597d28d172789f06886806bc55' >"$CARGO_TARGET_DIR/CACHEDIR.TAG"

copy="$(stat --format '%W %i' .) $PWD"
[ "$(cat "$CARGO_TARGET_DIR/compiled-from" 2>/dev/null)" != "$copy" ] || exit 0
flock --nonblock "$CARGO_TARGET_DIR/run-tests.lock" true || {
	echo "the tests of another copy use $CARGO_TARGET_DIR; wait for them, or set CARGO_TARGET_DIR" >&2
	exit 1
}
sed -n 's/^name = "\(.*\)"/\1/p' ./*/Cargo.toml ./*/*/Cargo.toml | while read -r package; do
	find "$CARGO_TARGET_DIR" -maxdepth 4 -path "*/.fingerprint/$package-????????????????" -prune -exec rm -r {} +
done
echo "$copy" >"$CARGO_TARGET_DIR/compiled-from"

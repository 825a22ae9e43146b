#!/bin/sh
# Makes cargo compile our crates again if it last compiled another copy of the sources. All copies share the compiled files, and cargo
# compares only times. So an unpacked archive would get the programs of the other copy, and its tests would look for their data there.
set -eu
cd "$(dirname "$0")/../.."
mkdir -p "$CARGO_TARGET_DIR"
# Cargo writes this only into a directory that it creates. The fault tests find the directory by it.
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

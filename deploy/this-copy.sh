#!/bin/sh
# Makes cargo compile our crates again if it last compiled another copy of the sources. All copies share the compiled files, and cargo
# compares only times. So an unpacked archive would get the programs of the other copy, and its tests would look for their data there.
set -eu
cd "$(dirname "$0")/.."
copy="$(stat --format '%W %i' .) $PWD"
[ "$(cat "$CARGO_TARGET_DIR/compiled-from" 2>/dev/null)" != "$copy" ] || exit 0
sed -n 's/^name = "\(.*\)"/\1/p' ./*/Cargo.toml ./*/*/Cargo.toml | while read -r package; do
	[ ! -d "$CARGO_TARGET_DIR" ] || find "$CARGO_TARGET_DIR" -maxdepth 4 -path "*/.fingerprint/$package-????????????????" -prune -exec rm -r {} +
done
mkdir -p "$CARGO_TARGET_DIR"
echo "$copy" >"$CARGO_TARGET_DIR/compiled-from"

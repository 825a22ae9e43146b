#!/bin/sh
# Runs each fuzz test of `tezos` for the given number of seconds (60). On a crash it stops and names the input file.
set -eu

seconds=${1:-60}
root=$(cd "$(dirname "$0")/../.." && pwd)

if ! cargo fuzz --version >/dev/null 2>&1; then
	echo "cargo-fuzz is missing; install it with \`cargo install --locked cargo-fuzz\`" >&2
	exit 1
fi
cd "$root/tezos"
rm -rf fuzz/corpus/seeds
QUORATE_FUZZ_SEEDS=$PWD/fuzz/corpus/seeds cargo test --quiet --locked --package tezos --test decoding seeds::
# Sanitizers need a nightly toolchain. Without one, the tests run with coverage only.
if rustup toolchain list 2>/dev/null | grep -q '^nightly'; then
	toolchain=+nightly
	sanitizer=address
else
	toolchain=
	sanitizer=none
	export RUSTC_BOOTSTRAP=1
fi
# fuzz/corpus/$target keeps interesting inputs for the next run.
while read -r target seeds; do
	echo "fuzzing $target for $seconds s"
	mkdir -p "fuzz/corpus/$target"
	# shellcheck disable=SC2086 # an empty toolchain must be no argument at all
	cargo $toolchain fuzz run --sanitizer "$sanitizer" "$target" \
		"fuzz/corpus/$target" "fuzz/corpus/seeds/$seeds" -- -max_total_time="$seconds"
done <<TARGETS
payload payload
cuts payload
words words
TARGETS

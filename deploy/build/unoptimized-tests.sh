#!/usr/bin/env bash
# A RUSTC_WRAPPER that compiles test harnesses without optimization, which Cargo's profiles can't express.
#
# The nodes in end-to-end tests need optimized libraries. But each library is compiled a second time
# for its unit tests, and optimizing that copy takes minutes in order to save seconds. Cargo doesn't
# track the wrapper, so builds with and without it share their output.
#
# This needs Bash, because dash drops variables with names like CARGO_BIN_EXE_hsm-child.
for argument; do
	[ "$argument" != --test ] || exec "$@" -C opt-level=0
done
exec "$@"

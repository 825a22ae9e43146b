#!/bin/sh
# The first build: compiles RocksDB and the Rust crates at the same time, and shows its progress in one line. Does nothing once
# RocksDB is in the cache. Cargo shows any error again when it builds the rest.
#
#   deploy/build/first-build.sh --package quorate   which crates to compile; cargo's own options
set -eu
cd "$(dirname "$0")/../.."
ROCKSDB_LIB_DIR=$(deploy/rocksdb.sh --path)
export ROCKSDB_LIB_DIR
[ ! -e "$ROCKSDB_LIB_DIR/librocksdb.a" ] || exit 0

logs=$(mktemp -d)
trap 'kill -- -$rocksdb -$crates 2>/dev/null || true; rm -rf "$logs"' EXIT
trap 'exit 130' HUP INT TERM

# The final crates are compiled one after another, so they go first and RocksDB takes the cores that they leave.
setsid nice -n 10 deploy/rocksdb.sh >"$logs/rocksdb" 2>&1 &
rocksdb=$!
CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=80 setsid cargo build --locked --lib "$@" >"$logs/crates" 2>&1 &
crates=$!

# A terminal shows one line that changes; a log gets a line every 30 seconds.
if [ -t 1 ]; then every=1 end='\r'; else every=30 end='\n'; fi
if [ -n "${ROCKSDB_UNOPTIMIZED:-}" ]; then minutes=3; else minutes=7; fi
start=$(date +%s)
shown=0
while kill -0 $rocksdb 2>/dev/null || kill -0 $crates 2>/dev/null; do
	seconds=$(($(date +%s) - start))
	if [ $seconds -ge $shown ]; then
		# Cargo prints: Building [====>    ] 120/276: rustls, tokio
		steps=$(tr '\r' '\n' <"$logs/crates" | sed -n 's/.*\] \([0-9]*\)\/\([0-9]*\): .*/\1 of \2/p' | tail -n 1)
		printf "The first build takes about $minutes minutes on 2 cores: %d:%02d, step %s $end" \
			$((seconds / 60)) $((seconds % 60)) "${steps:-0}"
		shown=$((shown + every))
	fi
	sleep 1
done
[ ! -t 1 ] || echo
wait $rocksdb || { cat "$logs/rocksdb" >&2; exit 1; }

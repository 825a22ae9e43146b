#!/bin/sh
# Speeds up the first build by compiling RocksDB and the Rust crates in parallel, with a one-line
# progress display. Does nothing once RocksDB is cached. Cargo errors are ignored here, because the
# main build reports them again.
#
#   deploy/build/first-build.sh --package quorate   arguments are passed to `cargo build`
set -eu
cd "$(dirname "$0")/../.."
ROCKSDB_LIB_DIR=$(deploy/rocksdb.sh --path)
export ROCKSDB_LIB_DIR
[ ! -e "$ROCKSDB_LIB_DIR/librocksdb.a" ] || exit 0

logs=$(mktemp -d)
trap 'kill -- -$rocksdb -$crates 2>/dev/null || true; rm -rf "$logs"' EXIT
trap 'exit 130' HUP INT TERM

# The last crates compile sequentially, so give Rust priority and let RocksDB use the idle cores.
setsid nice -n 10 deploy/rocksdb.sh >"$logs/rocksdb" 2>&1 &
rocksdb=$!
CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=80 setsid cargo build --locked --lib "$@" >"$logs/crates" 2>&1 &
crates=$!

# Update the line in place on a terminal. Otherwise, print a new line every 30 seconds.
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

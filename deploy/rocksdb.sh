#!/bin/sh
# Compiles RocksDB from the sources that Cargo.lock pins, and prints the directory of the archive. This takes 2 minutes on 2 cores.
# Without it, cargo compiles RocksDB as 343 separate files, each with the same headers, which takes 20 minutes.
#
# The archive is cached and shared by all checkouts. raft-store/build.rs runs this script, so you rarely need to.
#
# With ROCKSDB_UNOPTIMIZED, it takes 1 minute if clang is installed. That is enough for a first try.
set -eu
cd "$(dirname "$0")/.."

compiler=${CXX:-c++}
level=1
if [ -n "${ROCKSDB_UNOPTIMIZED:-}" ]; then
	level=0
	# On some systems, clang has no C++ library.
	if [ -z "${CXX:-}" ] && echo '#include <span>' | clang++ -std=c++20 -fsyntax-only -x c++ - 2>/dev/null; then
		compiler=clang++
	fi
fi
version=$(awk '/^name = "librocksdb-sys"/ { getline; gsub(/version = |"/, ""); print }' Cargo.lock)
# The directory changes with the version, the compiler and the flags, which are in this file.
built_by=$({ $compiler --version; cat deploy/rocksdb.sh; } | cksum | cut -d ' ' -f 1)
out=${CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/quorate}/rocksdb-$version-O$level-$built_by

if [ ! -e "$out/librocksdb.a" ]; then
	manifest=$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
		grep -o '"manifest_path":"[^"]*/librocksdb-sys-[^"]*"' | cut -d '"' -f 4)
	mkdir -p "${out%/*}"
	parts=$(mktemp -d "$out.XXXXXX")
	trap 'rm -rf "$parts"' EXIT
	trap 'exit 1' HUP INT TERM
	cd "$(dirname "$manifest")"

	# The same files and definitions as in the build script of librocksdb-sys. One compiler needs up to 2.5 GB of memory.
	grep '\.cc$' rocksdb_lib_sources.txt | grep -v '^util/build_version.cc$' |
		awk -v parts="$parts" '{ line[NR] = $0 } END {
			for (i = 1; i <= NR; i++) print "#include \"rocksdb/" line[i] "\"" > (parts "/part" int((i - 1) * 4 / NR) ".cc")
		}'
	cp build_version.cc "$parts/version.cc"
	at_once=$(awk -v cores="$(nproc)" '/^MemAvailable/ { n = int($2 / 2500000); print n < 1 ? 1 : n < cores ? n : cores }' /proc/meminfo)
	# shellcheck disable=SC2086 # $compiler may contain options.
	printf '%s\n' "$parts"/*.cc | xargs -P "$at_once" -I '{}' $compiler -c '{}' -o '{}.o' \
		-std=c++20 -include cstdint -O$level -fPIC -ffunction-sections -fdata-sections -w -DNDEBUG=1 \
		-DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX \
		-DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT \
		-DROCKSDB_RANGESYNC_PRESENT \
		-Irocksdb/include -Irocksdb -Irocksdb/third-party/gtest-1.8.1/fused-src -I.
	ar crs "$parts/librocksdb.a" "$parts"/*.o
	rm "$parts"/*.cc "$parts"/*.o
	# Another build may have been faster.
	mv -T "$parts" "$out" 2>/dev/null || [ -e "$out/librocksdb.a" ]
fi
echo "$out"

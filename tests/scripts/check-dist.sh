#!/bin/sh
# Checks the files of `make dist`: their hashes, the symbols that they need, and that the program for ARM signs.
#
#   tests/scripts/check-dist.sh DIRECTORY
set -eu
dist=$(realpath -m "$1")
cd "$(dirname "$0")/../.."
[ -e "$dist/SHA256SUMS" ] || { echo 'run `make dist` first' >&2; exit 1; }
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

for arch in amd64 arm64; do
	dpkg-deb --extract "$dist"/*_$arch.deb "$dir/$arch"
	tar -C "$dir" -xf "$dist"/*-linux-$arch.tar.gz
	diff -r "$dir/$arch/usr" "$dir"/quorate-*-$arch
	# The libraries of Ubuntu 22.04 have these.
	for newest in GLIBC_2.34 GLIBCXX_3.4.30 CXXABI_1.3.13 GCC_12.0.0; do
		needed=$(readelf --version-info "$dir/$arch/usr/bin/quorate" | grep -o "${newest%_*}_[0-9.]*" | sort -V | tail -n 1)
		dpkg --compare-versions "${needed#*_}" le "${newest#*_}" || { echo "$arch needs $needed, which is newer than docs/reference/packages.md says" >&2; exit 1; }
	done
	echo "the package for $arch has the files of its archive, and needs $(dpkg-deb --field "$dist"/*_$arch.deb Depends)"
done

tests/scripts/test-arm64.sh "$dir/arm64/usr/bin/quorate"

#!/bin/sh
# Copies the manual and the files that it links to into one flat directory for packaging, and
# rewrites the links to match. Fails if a link is broken.
#
#   deploy/build/package-docs.sh DIRECTORY
set -eu
out=$1
cd "$(dirname "$0")/../.."
rm -rf "$out"
mkdir -p "$out"
for file in LICENSE ./*.md docs/*.md docs/*/* deploy/* chaos/lossyfs/README.md; do
	case $file in
	*/lossyfs/README.md) name=lossyfs.md ;;
	*.sh | *.service | *.timer | deploy/ansible | deploy/debian | deploy/build) continue ;;
	*) name=${file##*/} ;;
	esac
	[ ! -e "$out/$name" ] || { echo "two files in the manual are named $name" >&2; exit 1; }
	case $name in
	*.md) sed -E 's|\]\(([^):]*/)?lossyfs/README\.md|](lossyfs.md|g; s#\]\(([^):]*/)?([^/):]+)\)#](\2)#g' "$file" >"$out/$name" ;;
	*) cp "$file" "$out/$name" ;;
	esac
done
cd "$out"

for link in $(grep -ohE '\]\([^):#]+[)#]' -- *.md | tr -d '])(#' | sort -u); do
	[ -e "$link" ] || { echo "the packaged manual links to $link, which is missing from the package" >&2; exit 1; }
done

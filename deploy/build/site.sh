#!/bin/sh
# Builds a searchable website from the packaged manual, with mdBook 0.5.
#
#   deploy/build/site.sh DIRECTORY
set -eu
out=$(realpath -m "$1")
cd "$(dirname "$0")/../.."
command -v mdbook >/dev/null || { echo 'mdBook is missing. To install it, run: cargo install --locked mdbook' >&2; exit 1; }

book=$(mktemp -d)
trap 'rm -rf "$book"' EXIT
deploy/build/package-docs.sh "$book/src"

# mdBook would rename the README without updating the links to it. It also skips unlisted pages,
# and shows the table of contents only in its sidebar.
mv "$book/src/README.md" "$book/src/index.md"
sed -i 's/](README.md/](index.md/g; s/](SUMMARY.md/](contents.md/g' "$book"/src/*.md
cp "$book/src/SUMMARY.md" "$book/src/contents.md"
printf -- '- [lossyfs](lossyfs.md)\n\n[Contents](contents.md)\n' >>"$book/src/SUMMARY.md"

# Three columns must fit on a phone.
echo '@media (max-width: 600px) { table { font-size: 0.85em; } table td, table thead th { padding: 3px 6px; } }' >"$book/phone.css"

cat >"$book/book.toml" <<END
[book]
title = "Quorate"

[build]
create-missing = false

[output.html]
additional-css = ["phone.css"]
no-section-label = true

[output.html.search.chapter]
END
# History and internals would crowd out the pages that an operator is looking for.
for page in CHANGELOG.md contents.md lossyfs.md docs/dev/*.md; do
	echo "\"${page##*/}\" = { enable = false }" >>"$book/book.toml"
done

mdbook build --dest-dir "$out" "$book"
echo "Open $out/index.html in a browser."

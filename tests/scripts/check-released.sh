#!/bin/sh
# Fails if a folder in tests/released or a script in tests/invocations differs from the commit that added it. These files are what users of
# that version have, so no later commit may fit them to its code. The exception is a commit with a `Frozen-Change:` trailer, which
# CONTRIBUTING.md explains. Not even that may change stored data.
set -eu
cd "$(dirname "$0")/../.."
if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
	echo 'this clone lacks the commits that added tests/released; run: git fetch --unshallow' >&2
	exit 1
fi
status=0

require_unchanged() { # require_unchanged COMMIT PATH
	changed=$(
		git diff --name-status "$1" -- "$2"
		git ls-files --others -- "$2"
	)
	[ -n "$changed" ] || return 0
	printf '%s has changed since it was frozen. Restore it: git checkout %.12s -- %s\n%s\n' "$2" "$1" "$2" "$changed" >&2
	status=1
}

added_by() { git log --reverse --diff-filter=A --format=%H -- "$1" | head -n 1; }

files=$(git log --format= --name-only -- tests/released tests/invocations | sort -u)
for path in $(echo "$files" | cut -d/ -f1-3 | sort -u); do
	approved=$(git log -n 1 --grep='^Frozen-Change: ' --format=%H -- "$path")
	require_unchanged "${approved:-$(added_by "$path")}" "$path"
done
for file in $(echo "$files" | grep -E '[.](tar[.]gz|toml)$'); do
	require_unchanged "$(added_by "$file")" "$file"
done
exit $status

#!/bin/sh
# Fails if a folder in tests/released or a script in tests/invocations differs from the commit that added it. These files are what users of
# that version have, so no later commit may fit them to its code. A new version adds a folder and a script, each in one commit.
set -eu
cd "$(dirname "$0")/../.."
if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
	echo 'this clone lacks the commits that added tests/released; run: git fetch --unshallow' >&2
	exit 1
fi
status=0
for path in $(git log --format= --name-only -- tests/released tests/invocations | cut -d/ -f1-3 | sort -u); do
	added=$(git log --reverse --diff-filter=A --format=%H -- "$path" | head -n 1)
	changed=$(
		git diff --name-status "$added" -- "$path"
		git ls-files --others -- "$path"
	)
	if [ -n "$changed" ]; then
		printf '%s has changed since it was released. Restore it: git checkout %.12s -- %s\n%s\n' "$path" "$added" "$path" "$changed" >&2
		status=1
	fi
done
exit $status

#!/bin/sh
# Fails if a file of the product has more than 400 lines. Files with tests only may be longer.
set -eu
cd "$(dirname "$0")/../.."

git ls-files '*.rs' ':!chaos' ':!tests' ':!*/tests/*' ':!*/tests.rs' | xargs wc -l |
	awk '$1 > 400 && $2 != "total" { print $2 " has " $1 " lines; split it"; failed = 1 } END { exit failed }'

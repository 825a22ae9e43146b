#!/bin/bash
# Data from a newer version is intact, so no command may lead the operator to replace the node or start a new cluster.

mkdir n1
cat >n1/node.toml <<END
data_dir = "$PWD/n1/data"
[peers]
listen = "127.0.0.1:7101"
address = "127.0.0.1:7101"
END
expect 0 quorate -c n1/node.toml init

# The first byte of the file is its format.
start_with_format() {
	printf '%b an unknown layout' "\\x0$1" >n1/data/boot
	expect 65 quorate -c n1/node.toml node
	cp stderr n1/node.log
}

start_with_format 9
expect 1 quorate -c n1/node.toml check --json
printed '"code":"node_downgraded"'
expect 1 quorate -c n1/node.toml setup --yes
printed 'Reinstall the newer version'

# No version writes format 0.
start_with_format 0
expect 1 quorate -c n1/node.toml check --json
printed '"code":"node_damaged"'

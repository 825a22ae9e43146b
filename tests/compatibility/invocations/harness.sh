#!/bin/bash
# Runs a script of invocations against the binary in $QUORATE, and fails if any exit code is unexpected.
#
# invocations.rs starts this in an empty directory and in new network and PID namespaces. The scripts can therefore use the default ports,
# see no other test's signers, and leave no processes behind.
set -eu
if [ $$ != 1 ]; then
	echo 'this script needs its own namespaces; run: make test ONLY=invocations' >&2
	exit 1
fi

mock=$(dirname "$0")/mock.mjs
failures=0
declare -A node_pids

umask 077
mkdir bin home
ln -s "$QUORATE" bin/quorate
export HOME=$PWD/home PATH=$PWD/bin:$PATH:/usr/sbin
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
ip link set lo up

# expect CODE COMMAND... checks the exit code, and leaves the command's output in the files `stdout` and `stderr`.
expect() {
	local expected=$1 actual=0
	shift
	timeout 120 "$@" >stdout 2>stderr || actual=$?
	if [ "$actual" != "$expected" ]; then
		fail "exit code $actual instead of $expected: $*"
	fi
}

# eventually COMMAND... retries a command until it succeeds.
eventually() {
	local deadline=$((SECONDS + 60))
	until timeout 60 "$@" >stdout 2>stderr; do
		if [ $SECONDS -gt $deadline ]; then
			fail "never succeeded: $*"
			tail -n 20 ./*/node.log
			exit 1
		fi
		sleep 0.1
	done
}

# in_terminal CODE COMMAND LINE... is like `expect`, but runs the command in a terminal with the lines typed ahead.
in_terminal() {
	printf '%s\n' "${@:3}" >typed
	expect "$1" script -qec "$2" /dev/null <typed
}

# printed TEXT checks that the last command printed the text.
printed() {
	grep -qF -- "$1" stdout stderr || fail "the output lacks: $1"
}

# field PATH [FILE] prints a field, such as shares.0.password, of the last command's JSON output or of a file.
field() {
	node -p 'process.argv[1].split(".").reduce((value, name) => value[name], JSON.parse(fs.readFileSync(0))).toString()' "$1" <"${2:-stdout}"
}

fail() {
	echo "FAILED in line ${BASH_LINENO[-3]}: $1"
	sed 's/^/    /' stdout stderr
	failures=$((failures + 1))
}

start_node() {
	quorate --config "$1/node.toml" node >>"$1/node.log" 2>&1 &
	node_pids[$1]=$!
	eventually quorate --config "$1/node.toml" status
}

stop_node() {
	kill "${node_pids[$1]}"
	wait "${node_pids[$1]}" || fail "$1 exited with code $? after SIGTERM"
}

# start_octez_node BAKER starts a mock octez-node on port 8732, at level 1000 of Mainnet.
start_octez_node() {
	node "$mock" octez-node 8732 "$1" &
	eventually curl -s http://127.0.0.1:8732
}

# start_signatory PORT KEY starts a mock with the command line of Signatory.
start_signatory() {
	(exec -a signatory node "$mock" serve "$1" "$2") &
	eventually curl -s "http://127.0.0.1:$1"
}

# shellcheck source=/dev/null
source "$1"
[ $failures = 0 ]

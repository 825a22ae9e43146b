#!/bin/bash
# An operator who logs in as an ordinary user, copies commands from the manual, and answers their questions. Source it after machines.sh.
: "${dir:?}" "${package:?}"
dpkg-deb --extract "$package" "$dir/package"
manual=$dir/package/usr/share/doc/quorate

# What the operator types if a question matches a pattern, and where they run a join command that they see.
declare -A answers=(['\(yes/no\)|Type yes']=yes)
joiners=()

quote() { # quote PAGE PREFIX: prints the page's first command with this prefix, from a code block or from backticks
	grep -oP -m 1 "^ *\K\Q$2\E.*|\`\K\Q$2\E[^\`]*(?=\`)" "$manual/$1.md" | sed -n 1p | grep . && return
	echo "$1.md has no command that starts with: $2" >&2
	return 1
}

block() { # block PAGE TEXT: prints the first code block after this text
	awk -v text="$2" 'index($0, text) { found = 1 } inside && /^ *```$/ { exit } inside { print } found && /^ *```sh$/ { inside = 1 }' \
		"$manual/$1.md" | grep . && return
	echo "$1.md has no code block after: $2" >&2
	return 1
}

screen() { tr -d '\r' <"$dir/$1.screen"; } # screen MACHINE: prints the output of the last command there

printed() { screen "$1" | grep -oE "$2" | tail -n 1; } # printed MACHINE PATTERN

# Types the answers until the command has finished.
respond() { # respond MACHINE
	local answered='' text question pattern joiner
	while [ -e "$dir/$1.busy" ]; do
		sleep 0.2
		text=$(screen "$1")
		if [[ $text == *'quorate join '* ]]; then
			for joiner in "${joiners[@]}"; do (joiners=() && type_in "$joiner" "sudo $(printed "$1" 'quorate join .*')" >&2); done
			joiners=()
		fi

		[[ $text == *': ' && $text != "$answered" ]] || continue
		answered=$text
		question=${text##*$'\n'}
		for pattern in "${!answers[@]}"; do
			if [[ $question =~ $pattern ]]; then echo "${answers[$pattern]}"; fi
		done
	done
}

type_in() { # type_in MACHINE COMMAND [EXIT_CODE]: runs it in a terminal
	local status=0
	echo "$1\$ $2" | tee -a "$dir/commands" | cut -c 1-160
	echo "$2" >"$dir/$1/opt/command"
	: >"$dir/$1.screen"
	touch "$dir/$1.busy"

	respond "$1" | (
		trap 'rm "$dir/$1.busy"' EXIT
		on "$1" "cd ~admin; timeout 300 runuser -u admin -- script -qefc 'bash /opt/command' /dev/null" >"$dir/$1.screen"
	) || status=$?
	[ "$status" != "${3:-0}" ] || return 0

	screen "$1"
	echo "that command exited with $status" >&2
	return 1
}

follow() { # follow MACHINE PAGE PREFIX [SED_SCRIPT] [EXIT_CODE]: runs one command with sudo, after filling in its placeholders
	local command
	command=$(quote "$2" "$3" | sed -E "${4:-}")
	type_in "$1" "sudo $command" "${5:-0}"
}

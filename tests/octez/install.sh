#!/bin/sh
# Installs the stand-ins on a machine of a test, with the users, directories, units and command lines of one way to run octez.
# It starts only octez-node. /chain/way then has the variables BAKER (its unit), BAKER_USER, WALLET, CLIENT and ENDPOINT.
#
#   install.sh packages|manager|tezbake ADDRESS_OF_THE_BAKER [MORE OPTIONS OF OCTEZ-NODE]
set -eu
umask 022
here=$(dirname "$(realpath "$0")")
way=$1
install -d -m 777 /chain
echo 500 >/chain/level
echo "$2" | tee /chain/baker >/chain/keys
install -m 666 /dev/null /chain/baked
shift 2

user() { # user NAME HOME
	mkdir -p "$2"
	id "$1" >/dev/null 2>&1 || useradd --home-dir "$2" --no-create-home "$1"
	chown -R "$1:" "$2"
	chmod -R go= "$2"
}

programs() { # programs PREFIX
	mkdir -p "$(dirname "${1}x")"
	for name in client baker signer node; do ln -sf "$here/main.py" "$1$name"; done
}

unit() { # unit NAME USER COMMAND [LINE]
	printf '[Service]\nUser=%s\nRestart=always\nExecStart=%s\n%s\n[Install]\nWantedBy=multi-user.target\n' "$2" "$3" "${4:-}" \
		>"/etc/systemd/system/$1.service"
}

port=8732
case $way in
packages)
	baker=octez-baker owner=tezos wallet=/var/tezos/.tezos-client bin=/usr/bin/octez-
	programs $bin
	user tezos /var/tezos
	user tzsigner /var/tzsigner
	user alice /home/alice
	printf '# BAKER_KEY=""\nDATADIR="/var/tezos/.tezos-node"\n' >/etc/default/octez-baker
	unit octez-agnostic-baker tezos '/bin/sh -c "/usr/bin/octez-baker --base-dir $HOME/.tezos-client run with local node $DATADIR $BAKER_KEY"' \
		"$(printf 'EnvironmentFile=-/etc/default/octez-baker\n[Unit]\nPartOf=octez-baker.service')"
	unit octez-baker root /bin/true "$(printf 'Type=oneshot\nRestart=no\nRemainAfterExit=yes\n[Unit]\nWants=octez-agnostic-baker.service')"
	;;
manager)
	baker=octez-baker@main owner=octez wallet=/var/lib/octez/baker-main bin=/opt/octez/octez- port=18732
	programs $bin
	user octez /var/lib/octez
	mkdir -p /etc/octez/instances/main
	printf 'APP_BIN_DIR=/opt/octez\nOCTEZ_BAKER_BASE_DIR=%s\nOCTEZ_NODE_ENDPOINT=http://127.0.0.1:%s\n' $wallet $port >/etc/octez/instances/main/node.env
	line='CMD="${APP_BIN_DIR}/octez-baker ${GLOBAL:-} --base-dir \"${OCTEZ_BAKER_BASE_DIR}\" --endpoint \"${OCTEZ_NODE_ENDPOINT}\""'
	unit octez-baker@ octez "/bin/sh -lc '$line; CMD=\"\$CMD run remotely\"; exec \$CMD'" 'EnvironmentFile=-/etc/octez/instances/%i/node.env'
	;;
tezbake)
	baker=bb-default-node-xtz-baker owner=bb wallet=/bake-buddy/node/data/.tezos-client bin=/bake-buddy/node/bin/
	programs $bin
	programs /bake-buddy/signer/bin/
	mkdir -p /bake-buddy/node/data /bake-buddy/signer/data
	user bb /bake-buddy
	unit $baker bb "${bin}baker --remote-signer http://127.0.0.1:20090/ run with local node /bake-buddy/node/data/.tezos-node baker" \
		'Environment="HOME=/bake-buddy/node/data"'
	unit bb-default-signer-xtz-signer bb '/bake-buddy/signer/bin/signer launch http signer -a 127.0.0.1 -p 20090' \
		'Environment="HOME=/bake-buddy/signer/data"'
	;;
*) exit 64 ;;
esac
unit octez-node $owner "${bin}node run --rpc-addr 127.0.0.1:$port $*"
echo "BAKER=$baker BAKER_USER=$owner WALLET=$wallet CLIENT=${bin}client ENDPOINT=http://127.0.0.1:$port" >/chain/way
systemctl daemon-reload
systemctl enable --quiet $baker
systemctl start octez-node
curl -fsS --retry 20 --retry-delay 1 --retry-connrefused "127.0.0.1:$port/version" >/dev/null 2>&1

#!/bin/sh
# Installs the stand-ins on a machine of a test, with the users, directories, units and command lines of one way to run octez.
# It starts only octez-node. /chain/way then has the variables BAKER (its unit), BAKER_USER, WALLET, CLIENT and ENDPOINT.
#
#   install.sh packages|manager|tezbake|container ADDRESS_OF_THE_BAKER [MORE OPTIONS OF OCTEZ-NODE]
set -eu
umask 022
here=$(dirname "$(realpath "$0")")
way=$1
install -d -m 777 /chain
echo 500 >/chain/level
echo "$2" | tee /chain/baker >/chain/keys
install -m 666 /dev/null /chain/baked
install -m 666 /dev/null /chain/registrations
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
	printf '[Service]\nUser=%s\nRestart=always\nRestartSec=3\nExecStart=%s\n%s\n[Install]\nWantedBy=multi-user.target\n' "$2" "$3" "${4:-}" \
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
	unit octez-agnostic-baker tezos '/bin/sh -c "/usr/bin/octez-baker --base-dir $HOME/.tezos-client run with local node $DATADIR $RUNTIME_OPTS $BAKER_KEY"' \
		"$(printf 'EnvironmentFile=-/etc/default/octez-baker\n[Unit]\nPartOf=octez-baker.service')"
	unit octez-baker root "$here/baker-wrapper.sh start" \
		"$(printf 'Type=oneshot\nRestart=no\nRemainAfterExit=yes\nExecStop=%s/baker-wrapper.sh stop' "$here")"
	unit octez-dal-node tezos '/bin/sleep infinity'
	;;
manager)
	baker=octez-baker@main owner=octez wallet=/var/lib/octez/baker-main bin=/opt/octez/octez- port=18732
	programs $bin
	user octez /var/lib/octez
	mkdir -p /etc/octez/instances/main
	printf 'APP_BIN_DIR=/opt/octez\nOCTEZ_BAKER_BASE_DIR=%s\nOCTEZ_NODE_ENDPOINT=http://127.0.0.1:%s\n' $wallet $port >/etc/octez/instances/main/node.env
	line='CMD="${APP_BIN_DIR}/octez-baker ${GLOBAL:-} --base-dir \"${OCTEZ_BAKER_BASE_DIR}\" --endpoint \"${OCTEZ_NODE_ENDPOINT}\""'
	unit octez-baker@ octez "/bin/sh -lc '$line; CMD=\"\$CMD run remotely \${OCTEZ_BAKER_DELEGATES_ARGS:-}\"; exec \$CMD'" 'EnvironmentFile=-/etc/octez/instances/%i/node.env'
	ln -sf "$here/main.py" /opt/octez/signatory
	unit octez-signatory@ octez "/bin/sh -lc 'exec \"\${APP_BIN_DIR}/signatory\" serve --config /var/lib/octez/signatory/%i/signatory.yaml'" \
		'EnvironmentFile=-/etc/octez/instances/%i/node.env'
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
	ln -sf "$here/main.py" /bake-buddy/signer/bin/tezsign
	unit bb-default-signer-tezsign bb '/bake-buddy/signer/bin/tezsign run --listen 127.0.0.1:20091 --no-retry' \
		'Environment="HOME=/bake-buddy/signer/data"'
	;;
container)
	# The host has neither octez-client nor an account for the wallet's owner.
	baker=baker-container owner=root wallet=/srv/baker/client bin=/opt/octez/octez- uid=100999
	install -d -m 700 -o $uid $wallet
	"$here/image.sh" $uid
	mkdir -p /opt/octez
	ln -sf "$here/main.py" ${bin}node
	printf '#!/bin/sh\nexec podman run --rm --volume %s:%s localhost/octez octez-client "$@"\n' $wallet $wallet >${bin}client
	chmod +x ${bin}client
	# The baker needs RPCs that octez-node only allows on loopback addresses by default.
	set -- "$@" --allow-all-rpc 10.0.0.10:18732 --rpc-addr 10.0.0.10:18732
	run="/usr/bin/podman run --rm --replace --name baker --volume $wallet:/client --volume /chain:/chain localhost/octez"
	unit $baker root "$run octez-baker --base-dir /client --endpoint http://10.0.0.10:18732 run remotely" \
		'ExecStop=/usr/bin/podman stop --time 0 baker'
	;;
*) exit 64 ;;
esac
unit octez-node $owner "${bin}node run --rpc-addr 127.0.0.1:$port $*"
echo "BAKER=$baker BAKER_USER=$owner WALLET=$wallet CLIENT=${bin}client ENDPOINT=http://127.0.0.1:$port" >/chain/way
systemctl daemon-reload
systemctl enable --quiet $baker octez-node
systemctl start octez-node
curl -fsS --retry 20 --retry-delay 1 --retry-connrefused "127.0.0.1:$port/version" >/dev/null 2>&1

#!/bin/sh
# Mimics the script behind octez-baker.service in Octez's packages. It starts and stops the DAL node
# along with the baker, and disables the inner unit at every stop, which deletes its WantedBy= links.
set -eu
uses_dal() { grep -q -e --dal-node /etc/default/octez-baker; }

case $1 in
start)
	if uses_dal; then systemctl enable --now octez-dal-node; fi
	systemctl enable --now octez-agnostic-baker
	;;
stop)
	systemctl disable --now octez-agnostic-baker
	if uses_dal; then systemctl stop octez-dal-node; fi
	;;
esac

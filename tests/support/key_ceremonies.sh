#!/bin/sh
# Gives four keys to three running nodes with a SoftHSM token each, in all ways of docs/setups/hsm.md. tests/support/ceremony.rs sets the variables.
set -eu

umask 077
for node in "$N1" "$N2" "$N3"; do
  hsm="$(dirname "$node")/hsm"
  mkdir -p "$hsm/tokens" "$hsm/sealed"
  printf 'directories.tokendir = %s\nobjectstore.backend = file\n' "$hsm/tokens" > "$hsm/softhsm2.conf"
  printf '%s\n' "$PIN" > "$hsm/pin"
  SOFTHSM2_CONF="$hsm/softhsm2.conf" pkcs11-tool --module "$MODULE" \
    --init-token --slot-index 0 --label quorate --so-pin env:SO_PIN
  SOFTHSM2_CONF="$hsm/softhsm2.conf" pkcs11-tool --module "$MODULE" --token-label quorate \
    --login --login-type so --so-pin env:SO_PIN --init-pin --new-pin env:PIN
  cat >> "$node" <<END

[[keystore]]
backend = "pkcs11"
module = "$MODULE"
token = "quorate"
pin_file = "$hsm/pin"
environment = { SOFTHSM2_CONF = "$hsm/softhsm2.conf" }

[[keystore]]
backend = "sealed"
dir = "$hsm/sealed"
module = "$MODULE"
token = "quorate"
pin_file = "$hsm/pin"
environment = { SOFTHSM2_CONF = "$hsm/softhsm2.conf" }
END
  quorate --config "$node" config check
  "$RESTART" "$node"
done

KEY=$(quorate --config "$N1" key generate p256 --keystore 2 --label baker --copyable | cut -d ' ' -f 1)

for node in "$N2" "$N3"; do
  quorate --config "$node" key copy request --keystore 2 > request.json 2> request.txt || { cat request.txt; exit 1; }
  FINGERPRINT=$(sed -n 's/^fingerprint //p' request.txt)
  quorate --config "$N1" key copy send "$KEY" --keystore 2 --fingerprint "$FINGERPRINT" < request.json > wrapped.json
  quorate --config "$node" key copy receive "$KEY" --keystore 2 < wrapped.json
done

quorate --config "$N1" key copy lock "$KEY" --keystore 2

for node in "$N1" "$N2" "$N3"; do
  quorate --config "$node" key import --keystore 2 --label offline --password-file "$PASSWORD" < "$OFFLINE"
done

for node in "$N1" "$N2" "$N3"; do
  quorate --config "$node" key seal --password-file "$PASSWORD" < "$CONSENSUS"
  quorate --config "$node" key seal --password-file "$PASSWORD" < "$COMPANION"
done

quorate --config "$N1" key enroll "$KEY" --role baker --chain "$CHAIN=$LEVEL" --yes
quorate --config "$N1" key enroll "$OFFLINE_KEY" --role baker --chain "$CHAIN=$LEVEL" --yes
quorate --config "$N1" key enroll "$CONSENSUS_KEY" --role consensus --companion "$COMPANION_KEY" --chain "$CHAIN=$LEVEL" --yes

until quorate --config "$N1" key check; do sleep 1; done
echo "$KEY" > key

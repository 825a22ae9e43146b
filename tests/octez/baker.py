"""octez-baker. It attests each level of a chain that grows, and otherwise when a test asks on port 9000."""

import json
import time

import keys
from node import CHAIN, MAINNET, serve
from wallet import Wallet, take


def main(words: list[str]) -> None:
    wallet = Wallet(words)
    take(words, "--liquidity-baking-toggle-vote", "--votefile", "--dal-node", "--pre-emptive-forge-time")
    match [word for word in words if word != "--record-state"]:
        case ["run", "with", "local", "node", _, *named] | ["run", "remotely", *named]:
            # Without names, the first name of a key in the alphabet signs. Otherwise, its newest one.
            first = {wallet.hashes[name]: name for name in sorted(wallet.secrets, reverse=True)}
            names = {key: wallet.newest(key) for key in map(wallet.key, named)} or first
        case _:
            raise OSError(f"Unrecognized command {words}")
    if not (CHAIN / "seconds").exists():
        serve("127.0.0.1:9000", lambda *_: (200, attest(wallet, names))).serve_forever()
    last = 0
    while True:
        if (level := wallet.rpc("/monitor/heads/main")["level"]) != last:
            result = attest(wallet, names)
            with (CHAIN / "baked").open("a") as log:
                print(level, *result.split(), file=log)
        last = level
        time.sleep(0.2)


def attest(wallet: Wallet, names: dict[str, str]) -> str:
    """Attests with the consensus key and its companion. If one fails, the attestation is lost."""
    try:
        level = wallet.rpc("/monitor/heads/main")["level"]
        active = wallet.rpc("/chains/main/blocks/head/helpers/validators")
        marks = [{"delegate": active[0], "highwatermark": {"round": 0, "level": level}}]
        file = wallet.directory / f"{MAINNET[:13]}_highwatermarks"
        file.write_text(json.dumps({"blocks": [], "preattestations": marks, "attestations": marks}))
        tag = b"\x29" if active[0].startswith("tz4") else b"\x15\0\0"
        message = b"\x13" + keys.decode(MAINNET, 4) + bytes(32) + tag + level.to_bytes(4, "big") + bytes(36)
        signers = sorted({wallet.sign(names[key], message) for key in active})
        wallet.rpc("/injection/operation", {"level": level, "key": active[0]})
        return " ".join(signers)
    except (OSError, KeyError) as error:
        return f"lost: {error}"

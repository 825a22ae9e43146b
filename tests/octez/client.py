"""octez-client. Which commands and options it has depends on the node that it reaches."""

import json
import os

import keys
import proofs
from node import CHAIN
from wallet import Wallet, call, take

ENTRYPOINTS = {"stake": 6, "unstake": 7, "finalize": 8}


def main(words: list[str]) -> None:
    wallet = Wallet(words)
    try:
        network = wallet.rpc("/version")["network_version"]["chain_name"]
    except OSError:
        network = ""
    if not manage_keys(wallet, words, network == "TEZOS_MAINNET") and not (network and use_protocol(wallet, words)):
        raise OSError(f"Unrecognized command {words}")


def manage_keys(wallet: Wallet, words: list[str], is_mainnet: bool) -> bool:
    force = words[-1] == "--force"
    match words[: len(words) - force]:
        case ["import", "secret", "key", name, locator]:
            wallet.add(name, locator, wallet.public_key(locator), force)
        case ["import", "public", "key", name, locator] if locator.startswith("unencrypted:"):
            wallet.add(name, None, locator.removeprefix("unencrypted:"), force)
        case ["gen", "keys", name, *options]:
            is_bls = take(options, "--sig") == ["bls"]
            if options not in ([], ["--unencrypted" if is_mainnet else "--encrypted"]):
                raise OSError(f"Unexpected command line option {options}")
            if is_bls != (is_mainnet != bool(options)):
                raise OSError("the stand-in makes only encrypted tz4 keys, and tz1 keys without a password")
            if is_bls:
                prepared = Wallet(["--base-dir", "/prepared"])
                wallet.add(name, prepared.secrets[name], prepared.publics[name]["key"], force)
            else:
                secret = "unencrypted:" + keys.encode("0d0f3a07", os.urandom(32))
                wallet.add(name, secret, keys.public_of(secret), force)
        case ["show", "address", name, *option] if option in ([], ["-S"]):
            print(f"Hash: {wallet.key(name)}\nPublic Key: {wallet.publics[name]['key']}")
            if option:
                print(f"Secret Key: {wallet.secrets[name]}")
        case ["forget", "address", name] if force:
            for file in "secret_keys", "public_keys", "public_key_hashs":
                entries = [{"name": other, "value": value} for other, value in wallet.read(file).items() if other != name]
                (wallet.directory / file).write_text(json.dumps(entries))
        case ["list", "known", "addresses"]:
            print(*(f"{name}: {key}" for name, key in wallet.hashes.items()), sep="\n")
        case ["import", "keys", "from", "mnemonic", _]:
            input("Enter your mnemonic: ")
        case ["create", "bls", "proof", "for", name, "--override-public-key", public] if public.startswith("BLpk"):
            # The mock can't sign with a tz4 key, so it checks only the arguments.
            wallet.key(name)
        case ["rpc", "get", path]:
            print(json.dumps(wallet.rpc(path)))
        case _:
            return False
    return True


def use_protocol(wallet: Wallet, words: list[str]) -> bool:
    def send(name: str, content: bytes) -> None:
        print(wallet.sign(wallet.newest(wallet.key(name)), b"\3" + bytes(32) + content))

    def manage(name: str, tag: int, rest: bytes) -> None:
        send(name, bytes([tag]) + keys.binary(wallet.key(name)) + bytes([1, 1, 1, 0]) + rest)

    def call_self(name: str, entrypoint: str, amount: int) -> None:
        unit = bytes([0xFF, ENTRYPOINTS[entrypoint], 0, 0, 0, 2, 3, 11])
        manage(name, 108, bytes([amount, 0]) + keys.binary(wallet.key(name)) + unit)

    match words:
        case ["sign", "message", text, "for", name]:
            send(name, b"\x11" + len(text).to_bytes(4, "big") + text.encode())
        case ["sign", "bytes", data, "for", name]:
            wallet.sign(wallet.newest(wallet.key(name)), bytes.fromhex(data.removeprefix("0x")))
        case ["submit", "ballot", "for", name, _, ("yay" | "nay" | "pass") as ballot]:
            send(name, b"\6" + keys.binary(wallet.key(name)) + bytes(36) + bytes([["yay", "nay", "pass"].index(ballot)]))
        case [("stake" | "unstake") as entrypoint, amount, "for", name] if amount.isdigit():
            call_self(name, entrypoint, 1)
        case ["finalize", "unstake", "for", name]:
            call_self(name, "finalize", 0)
        case ["transfer", amount, "from", name, "to", other, *cap] if amount.isdigit() and cap[:-1] in ([], ["--burn-cap"]):
            manage(name, 108, b"\1\0" + keys.binary(wallet.key(other)) + b"\0")
        case ["register", "key", name, "as", "delegate"]:
            manage(name, 110, b"\xff" + keys.binary(wallet.key(name)))
        case ["set", ("consensus" | "companion") as role, "key", "for", name, "to", new, *option]:
            if option and option[:-1] != [f"--{role}-key-pop"]:
                raise OSError(f"Unexpected command line option {option[0]}.")
            public = new.removeprefix("text:unencrypted:") if new.startswith("text:") else wallet.publics[new]["key"]
            if role == "companion" and not public.startswith("BLpk"):
                raise OSError("update_companion_key_not_tz4")
            proof = option[-1] if option else None
            # Octez simulates an operation first, so the manager key never signs one that the chain would reject.
            manage(name, 114 if role == "consensus" else 115, keys.binary(public) + proof_field(wallet, wallet.key(name), public, proof))
            (CHAIN / f"pending-{role}").write_text(keys.hash_of(public))
            cycle = wallet.rpc("/chains/main/blocks/head/helpers/current_level")["cycle"]
            with (CHAIN / "registrations").open("a") as file:
                file.write(f"{role} {keys.hash_of(public)} {cycle + 3}\n")
        case _:
            return False
    return True


def proof_field(wallet: Wallet, baker: str, public: str, proof: str | None) -> bytes:
    """Checks a registration's proof under the node's protocol, and encodes it."""
    head = wallet.rpc("/chains/main/blocks/head/header")
    message = proofs.required_message(head["protocol"], head["chain_id"], baker, public)
    if message is None:
        if proof:
            raise OSError("unused_bls_proof")
        return b"\0"

    proof = proof or request_proof(wallet, head, baker, public)
    try:
        raw = proofs.verify(public, message, proof)
    except OSError as error:
        raise OSError(f"incorrect proof of possession: {error}") from error
    return b"\xff" + len(raw).to_bytes(4, "big") + raw


def request_proof(wallet: Wallet, head: dict[str, str], baker: str, public: str) -> str:
    """Without the option, Octez asks the new key's signer. The mock doesn't authenticate this request."""
    key = keys.hash_of(public)
    base = wallet.secrets[wallet.newest(key)].rpartition("/")[0]
    if not base.startswith("http:"):
        raise OSError("the mock obtains a proof only from an HTTP signer")
    if head["protocol"].startswith(proofs.BEFORE_VIENNA):
        return str(call(f"{base}/bls_prove_possession/{key}")["bls_prove_possession"])
    subject = {"purpose": "consensus", "chain_id": head["chain_id"], "account": baker, "public_key": public}
    return str(call(f"{base}/key_proof/{key}", subject)["signature"])

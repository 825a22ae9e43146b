#!/usr/bin/python3
"""Stand-ins for octez-client, octez-baker, octez-signer and octez-node, by the name of the program.

They keep their files where octez does, in its formats, and send its requests. The old signer only answers with public keys. The baker
attests when a test asks it to, and has no chain.
"""

import hashlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
MAINNET = "NetXdQprcVkpaWU"
LEVEL = Path("/chain/level")


def decode(text: str, length: int) -> bytes:
    number = sum(BASE58.index(digit) * 58**place for place, digit in enumerate(reversed(text)))
    return number.to_bytes(128, "big")[-length - 4 : -4]


def encode(data: bytes) -> str:
    number = int.from_bytes(data + hashlib.sha256(hashlib.sha256(data).digest()).digest()[:4], "big")
    return "".join(BASE58[number // 58**place % 58] for place in reversed(range(160))).lstrip("1")


def binary(key: str) -> bytes:
    return bytes([int(key[2]) - 1]) + decode(key, 20)


def call(url: str, body: bytes = b"") -> Any:
    # Like octez, this sends the body in chunks.
    chunks = iter([json.dumps(body.hex()).encode()]) if body else None
    try:
        return json.load(build_opener(ProxyHandler({})).open(Request(url, chunks, {"content-type": "application/json"})))
    except HTTPError as error:
        raise OSError(f"{error.code} {error.read().decode()}") from error


def sign_request(secret: str, key: str, message: bytes) -> str:
    """Signs the request for a message with a tz1 key."""
    with tempfile.TemporaryDirectory() as directory:
        seed = decode(secret.removeprefix("unencrypted:"), 32)
        Path(directory, "key").write_bytes(bytes.fromhex("302e020100300506032b657004220420") + seed)
        Path(directory, "digest").write_bytes(hashlib.blake2b(b"\4\1" + binary(key) + message, digest_size=32).digest())
        command = "openssl pkeyutl -sign -rawin -keyform DER -inkey key -in digest"
        return encode(bytes.fromhex("09f5cd8612") + subprocess.check_output(command.split(), cwd=directory))


class Wallet:
    """A base directory. It is read once, as a baker does at its start."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.secrets = self.read("secret_keys")
        self.hashes = self.read("public_key_hashs")

    def read(self, file: str) -> dict[str, str]:
        path = self.directory / file
        return {entry["name"]: entry["value"] for entry in json.loads(path.read_text())} if path.exists() else {}

    def add(self, name: str, secret: str, key: str) -> None:
        self.directory.mkdir(exist_ok=True)
        for file, value in ("secret_keys", secret), ("public_key_hashs", key):
            entries = {**self.read(file), name: value}
            new = self.directory / "new"
            new.write_text(json.dumps([{"name": name, "value": value} for name, value in entries.items()], indent=2))
            new.rename(self.directory / file)

    def authenticate(self, allowed: list[str], key: str, message: bytes) -> str:
        names = [name for name, known in self.hashes.items() if known in allowed]
        if not names:
            raise OSError("no authorized key was found in the wallet")
        return sign_request(self.secrets[names[0]], key, message)

    def sign(self, name: str, message: bytes) -> str:
        """Returns who has signed."""
        locator, key = self.secrets[name], self.hashes[name]
        if check_signer(locator) == "old":
            return "old"
        base, query = locator.rsplit("/", 1)[0], "version=3"
        if allowed := call(f"{base}/authorized_keys").get("authorized_keys"):
            query += "&authentication=" + self.authenticate(allowed, key, message)
        assert call(f"{base}/keys/{key}?{query}", message)["signature"]
        return "quorate"


def check_signer(locator: str) -> str:
    """Asks for the public key, and fails if the signer is off."""
    base, _, key = locator.rpartition("/")
    if locator.startswith("http:"):
        return str(call(f"{base}/keys/{key}")["public_key"])
    if locator.startswith("tcp:"):
        socket.create_connection(("127.0.0.1", int(base.rsplit(":", 1)[1]))).close()
    return "old"


def client(words: list[str]) -> None:
    directory = Path.home() / ".tezos-client"
    if words[0] == "--base-dir":
        directory, words = Path(words[1]), words[2:]
    wallet = Wallet(directory)
    match words:
        case ["import", "secret", "key", name, locator, *force] if force == ["--force"] or name not in wallet.secrets:
            check_signer(locator)
            wallet.add(name, locator, locator.rsplit("/", 1)[1])
        case ["sign", "message", text, "for", name]:
            wallet.sign(name, b"\3" + bytes(32) + b"\x11" + len(text).to_bytes(4, "big") + text.encode())
        case ["gen", "keys", name, "--sig", "bls", "--encrypted"]:
            prepared = Wallet(Path("/prepared"))
            wallet.add(name, prepared.secrets[name], prepared.hashes[name])
        case ["set", role, "key", "for", "baker", "to", name, option, proof] if option == f"--{role}-key-pop":
            Path("/chain", f"pending-{role}").write_text(f"{wallet.hashes[name]} {proof}")
        case _:
            sys.exit(f"octez-client refuses {words}")


def attest(wallet: Wallet) -> str:
    """Attests with the consensus key and the companion key that the chain knows. If one fails, the attestation is lost."""
    level, keys = int(LEVEL.read_text()), Path("/chain/keys").read_text().split()
    marks = [{"delegate": keys[0], "highwatermark": {"round": 0, "level": level}}]
    file = wallet.directory / f"{MAINNET[:13]}_highwatermarks"
    file.write_text(json.dumps({"blocks": [], "preattestations": marks, "attestations": marks}))
    tag = b"\x29" if keys[0].startswith("tz4") else b"\x15\0\0"
    message = b"\x13" + decode(MAINNET, 4) + bytes(32) + tag + level.to_bytes(4, "big") + bytes(36)
    names = {key: name for name, key in wallet.hashes.items()}
    try:
        return " ".join(sorted({wallet.sign(names[key], message) for key in keys}))
    except (OSError, KeyError) as error:
        return f"lost: {error}"


def ready() -> None:
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])


def serve(port: int, answer: Callable[[str], object]) -> None:
    class Handler(BaseHTTPRequestHandler):
        timeout = 1

        def do_GET(self) -> None:
            body = answer(self.path.rsplit("/", 1)[1])
            self.send_response(500 if body is None else 200)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    server = HTTPServer(("127.0.0.1", port), Handler)
    ready()
    server.serve_forever()


def signer(protocol: str) -> None:
    wallet = Wallet(Path.home() / ".tezos-signer")
    for file in wallet.directory.iterdir():
        file.open("r+").close()
    keys = wallet.hashes.values()
    if protocol == "http":
        serve(6732, lambda key: {"public_key": "old"} if key in keys else None)
    server = socket.create_server(("127.0.0.1", 7732))
    ready()
    waiting = []
    while True:
        connection, _ = server.accept()
        # It takes the start of an HTTP request for a length, and waits for that many bytes.
        waiting.append(connection)
        request = connection.recv(24, socket.MSG_WAITALL)
        if request.startswith(b"\0\x16\1"):
            connection.sendall(b"\0\x22\0" + bytes(33) if request[3:] in map(binary, keys) else b"\0\5\1" + bytes(4))


def node(path: str) -> object:
    now = time.strftime("%FT%TZ", time.gmtime())
    header = {"chain_id": MAINNET, "level": int(LEVEL.read_text()), "timestamp": now}
    return header if path == "header" else {"bootstrapped": True, "sync_state": "synced"}


os.umask(0o077)
match Path(sys.argv[0]).name:
    case "octez-client":
        client(sys.argv[1:])
    case "octez-signer":
        signer(sys.argv[2])
    case "octez-node":
        serve(8732, node)
    case "octez-baker":
        own = Wallet(Path.home() / ".tezos-client")
        serve(9000, lambda _: attest(own))

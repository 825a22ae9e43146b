"""A base directory, the options before a command, and the requests to a node and a signer."""

import json
import os
import socket
import time
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import encrypted
import keys

# The signature of the stand-in for octez-signer, and of a key that the wallet has.
OLD = "old"
NAMES = {"-d": "--base-dir", "-c": "--config-file", "-E": "--endpoint", "-R": "--remote-signer", "-f": "--password-filename"}


def call(url: str, body: object = None) -> Any:
    """Sends a body in chunks. Only status 502 is repeated, ten times in all."""
    for tries in range(1, 11):
        chunks = None if body is None else iter([json.dumps(body).encode()])
        try:
            return json.load(build_opener(ProxyHandler({})).open(Request(url, chunks, {"content-type": "application/json"}), timeout=20))
        except HTTPError as error:
            if error.code != 502 or tries == 10:
                raise OSError(f"{error.code} {error.read().decode()}") from error
        time.sleep(0.1 * tries)


def take(words: list[str], *names: str) -> list[str]:
    """Removes an option from the words, and returns its values."""
    values = []
    while places := [place for place, word in enumerate(words) if word in names]:
        values.append(words.pop(places[0] + 1))
        words.pop(places[0])
    return values


def signer_from_environment() -> str | None:
    """Returns the default remote signer that the `TEZOS_SIGNER_*` variables name."""
    if path := os.environ.get("TEZOS_SIGNER_UNIX_PATH"):
        return f"unix:{path}"
    for scheme, port in ("tcp", "7732"), ("http", "6732"), ("https", "443"):
        prefix = f"TEZOS_SIGNER_{scheme.upper()}"
        if host := os.environ.get(f"{prefix}_HOST"):
            return f"{scheme}://{host}:{os.environ.get(f'{prefix}_PORT', port)}"
    return None


class Wallet:
    """The newest entry of each file is the first. A baker keeps the entries that it has read at its start."""

    def __init__(self, words: list[str], is_signer: bool = False) -> None:
        options = {}
        while words and words[0].startswith("-"):
            name = words.pop(0)
            if NAMES.get(name, name) not in NAMES.values():
                raise OSError(f"Unexpected command line option {name}")
            options[NAMES.get(name, name)] = words.pop(0)
        client_directory = os.environ.get("TEZOS_CLIENT_DIR") or Path.home() / ".tezos-client"
        directory = Path(options.get("--base-dir") or (Path.home() / ".tezos-signer" if is_signer else client_directory))
        if "--base-dir" in options and not directory.exists():
            raise OSError("the directory of --base-dir does not exist")

        # The configuration file overrides even --base-dir. octez-signer has none.
        file = Path(options.get("--config-file", directory / "config"))
        has_config = not is_signer and ("--config-file" in options or file.exists())
        config = json.loads(file.read_text()) if has_config else {}
        self.directory = Path(config.get("base_dir", directory))
        self.endpoint = options.get("--endpoint") or config.get("endpoint", "http://localhost:8732")
        self.remote = options.get("--remote-signer") or signer_from_environment() or config.get("remote_signer", "")
        self.password_file = options.get("--password-filename")
        self.secrets, self.publics, self.hashes = map(self.read, ("secret_keys", "public_keys", "public_key_hashs"))

    def read(self, file: str) -> dict[str, Any]:
        path = self.directory / file
        return {entry["name"]: entry["value"] for entry in json.loads(path.read_text())} if path.exists() else {}

    def add(self, name: str, secret: str | None, public: str, force: bool) -> None:
        key = keys.hash_of(public)
        if not force and any((other == name) != (known == key) for other, known in self.hashes.items()):
            raise OSError(f"{name} or {key} is already aliased, use --force")
        self.directory.mkdir(exist_ok=True)
        for file, value in ("secret_keys", secret), ("public_keys", {"key": public}), ("public_key_hashs", key):
            if value:
                entries = [(name, value), *((other, old) for other, old in self.read(file).items() if other != name)]
                new = self.directory / "new"
                new.write_text(json.dumps([{"name": name, "value": value} for name, value in entries], indent=2).replace("/", "\\/"))
                new.rename(self.directory / file)

    def key(self, text: str) -> str:
        if text not in self.hashes and not text.startswith("tz"):
            raise OSError(f"no public key hash alias named {text}")
        return str(self.hashes.get(text, text))

    def newest(self, key: str) -> str:
        """Returns the name that signs for a key, whichever of its names was typed."""
        for name, known in self.hashes.items():
            if known == key and name in self.secrets:
                return name
        if not self.remote.startswith("http:"):
            raise OSError(f"unknown secret key for {key}")

        # Octez asks the default remote signer about any other key, and doesn't store the answer.
        self.publics[key] = {"key": self.public_key(f"{self.remote.rstrip('/')}/{key}")}
        self.secrets[key], self.hashes[key] = f"remote:{key}", key
        return key

    def rpc(self, path: str, body: object = None) -> Any:
        return call(self.endpoint.rstrip("/") + path, body)

    def public_key(self, locator: str) -> str:
        """It takes whichever key a signer sends."""
        base, _, key = locator.rpartition("/")
        if locator.startswith("http:"):
            return str(call(f"{base}/keys/{key}")["public_key"])
        if locator.startswith("encrypted:BLesk"):
            return encrypted.public_key(locator, self.password_file)
        return keys.public_of(locator)

    def sign(self, name: str, message: bytes) -> str:
        """Returns who has signed."""
        locator, key = self.secrets[name].replace("remote:", self.remote.rstrip("/") + "/"), self.hashes[name]
        base = locator.rpartition("/")[0]
        if locator.startswith("tcp:"):
            socket.create_connection(("127.0.0.1", int(base.rsplit(":", 1)[1]))).close()
        if not locator.startswith("http:"):
            return OLD
        query = "version=3"
        if allowed := call(f"{base}/authorized_keys").get("authorized_keys"):
            # This is read again for each request.
            names = [name for name, known in self.read("public_key_hashs").items() if known in allowed]
            if not names:
                raise OSError("no authorized key was found in the wallet")
            query += "&authentication=" + keys.sign_request(self.read("secret_keys")[names[0]], key, message)
        signature = call(f"{base}/keys/{key}?{query}", message.hex())["signature"]
        if signature == OLD:
            return OLD
        keys.verify(self.publics[name]["key"], message, signature)
        return "quorate"

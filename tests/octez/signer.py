"""octez-signer. It answers with public keys, and its signature only says who has made it."""

import socket
from collections.abc import Callable

import keys
from client import manage_keys
from node import serve
from wallet import OLD, Wallet, take


def main(words: list[str], refusal: Callable[[bytes], str | None] = lambda _: None) -> None:
    """`refusal` returns the reason not to sign a message, if there is one."""
    wallet = Wallet(words, is_signer=True)
    if manage_keys(wallet, words, is_mainnet=False):
        return
    for file in wallet.directory.iterdir():
        file.open("r+").close()
    # It decrypts every key at launch, so a service needs a password file.
    for secret in wallet.secrets.values():
        if secret.startswith("encrypted:"):
            wallet.public_key(secret)
    host, ports = (take(words, "-a", "--address") or ["localhost"])[0], take(words, "-p", "--port")
    publics = {key: wallet.publics[name]["key"] for name, key in wallet.hashes.items()}

    def answer(request: str, body: object) -> tuple[int, object]:
        key = request.rsplit("/", 1)[1]
        if key not in publics:
            return (200, {}) if key == "authorized_keys" else (500, [])
        if isinstance(body, str) and (reason := refusal(bytes.fromhex(body))):
            return 403, [{"kind": "temporary", "id": "failure", "msg": reason}]
        return 200, {"signature": OLD} if body else {"public_key": publics[key]}

    match [word for word in words if word != "--check-high-watermark"]:
        case ["launch", "http", "signer"]:
            serve(f"{host}:{(ports or ['6732'])[0]}", answer).serve_forever()
        case ["launch", "socket", "signer"]:
            server, waiting = socket.create_server((host, int((ports or ["7732"])[0]))), []
            while True:
                connection, _ = server.accept()
                # It takes the start of an HTTP request for a length, and waits for that many bytes.
                waiting.append(connection)
                request = connection.recv(24, socket.MSG_WAITALL)
                if request.startswith(b"\0\x16\1"):
                    connection.sendall(b"\0\x22\0" + bytes(33) if request[3:] in map(keys.binary, publics) else b"\0\5\1" + bytes(4))
    raise OSError(f"Unrecognized command {words}")

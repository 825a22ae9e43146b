"""TezSign's host program. Its device is the octez-signer wallet in the home directory."""

import signer


def main(words: list[str]) -> None:
    match words:
        case ["run", "--listen", address, *_]:
            host, port = address.split(":")
            signer.main(["launch", "http", "signer", "--address", host, "--port", port])
    raise OSError(f"unknown command {words}")

"""Signatory, on its default port. Its vault is an Octez wallet in the directory of its configuration file."""

from pathlib import Path

import signer


def main(words: list[str]) -> None:
    match words:
        case ["serve", "--config", file]:
            signer.main(["--base-dir", str(Path(file).parent), "launch", "http", "signer", "--address", "127.0.0.1"])
    raise OSError(f"unknown command {words}")

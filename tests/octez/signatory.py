"""Signatory, on its default port. Its vault is an Octez wallet in the directory of its configuration file."""

import re
from pathlib import Path

import signer

GENERIC_MAGIC_BYTE = 3
# An operation's tag follows the magic byte and the branch.
TAG_OFFSET = 33
OPERATIONS = {
    6: "ballot",
    17: "failing_noop",
    108: "transaction",
    110: "delegation",
    114: "update_consensus_key",
    115: "update_companion_key",
}


def allowed_operations(config: Path) -> list[str]:
    """Reads `generic: [NAME, ...]`. Like the real one, it reads its policy only at startup."""
    listed = re.search(r"generic: *\[(.*)\]", config.read_text()) if config.exists() else None
    return re.findall(r"\w+", listed[1]) if listed else []


def main(words: list[str]) -> None:
    match words:
        case ["serve", "--config", file]:
            allowed = allowed_operations(Path(file))

            def refusal(message: bytes) -> str | None:
                if message[0] != GENERIC_MAGIC_BYTE:
                    return None
                operation = OPERATIONS.get(message[TAG_OFFSET], "unknown")
                return None if operation in allowed else f"operation `{operation}' is not allowed"

            signer.main(["--base-dir", str(Path(file).parent), "launch", "http", "signer", "--address", "127.0.0.1"], refusal)
    raise OSError(f"unknown command {words}")

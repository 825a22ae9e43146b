"""octez-node, on Mainnet with one baker. Tests write its chain into files:

/chain/level          the head. With /chain/seconds, it rises by one in that time, counted from when it was written
/chain/cycle          the number of levels in a cycle, if it isn't Mainnet's
/chain/protocol       the hash of the protocol, if it isn't 026
/chain/baker          the address of the baker
/chain/keys           its first consensus key, and the companion of that
/chain/registrations  a line for each later key: its role, its hash, and the cycle in which it becomes active
"""

import json
import os
import re
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from wallet import take

# A test that has no machine of its own chooses another directory.
CHAIN, MAINNET = Path(os.environ.get("MOCK_CHAIN", "/chain")), "NetXdQprcVkpaWU"
PROTOCOL_026 = "PtUSHuaiA2pg9vB3Lruk6qkuvu55J41qxECxUuNRXj3HDFmykQy"
ALLOWED = [
    line.replace("/**", "(/.+)?").replace("/*", "/[^/]+") for line in (Path(__file__).parent / "access-list.txt").read_text().splitlines()
]
attested: dict[int, str] = {}


def serve(address: str, answer: Callable[[str, Any], tuple[int, object]]) -> ThreadingHTTPServer:
    """`answer` gets the method with the path, and the body."""

    class Handler(BaseHTTPRequestHandler):
        timeout = 1

        def do_GET(self, body: object = None) -> None:
            status, value = answer(f"{self.command} {self.path.split('?')[0]}", body)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(value).encode())

        def do_POST(self) -> None:
            chunks = []
            while size := int(self.rfile.readline(), 16):
                chunks.append(self.rfile.read(size + 2)[:size])
            self.rfile.readline()
            self.do_GET(json.loads(b"".join(chunks)))

        def log_message(self, *_: Any) -> None:
            pass

    host, port = address.rsplit(":", 1)
    return ThreadingHTTPServer((host, int(port)), Handler)


def main(words: list[str]) -> None:
    addresses = take(words, "--rpc-addr")
    unrestricted = take(words, "--allow-all-rpc") + [address for address in addresses if address.startswith("127.")]
    take(words, "--data-dir")
    if words != ["run"]:
        raise OSError(f"unknown command {words}")
    # The address that it listens on chooses the access list, not that of the caller.
    servers = [serve(address, answer if address in unrestricted else answer_if_allowed) for address in addresses]
    for server in servers:
        threading.Thread(target=server.serve_forever).start()


def answer_if_allowed(request: str, body: Any) -> tuple[int, object]:
    return answer(request, body) if any(re.fullmatch(line, request) for line in ALLOWED) else (401, "")


def answer(request: str, body: Any) -> tuple[int, object]:
    level, seconds = int((CHAIN / "level").read_text()), CHAIN / "seconds"
    level += int((time.time() - (CHAIN / "level").stat().st_mtime) / float(seconds.read_text())) if seconds.exists() else 0
    match request.split("/"):
        case ["GET ", "version"]:
            return 200, {"network_version": {"chain_name": "TEZOS_MAINNET"}}
        case ["GET ", "config", "network", "user_activated_upgrades" | "user_activated_protocol_overrides"]:
            return 200, []
        case ["GET ", "monitor", "heads", "main"] | ["GET ", "chains", "main", "blocks", "head", "header"]:
            protocol = (CHAIN / "protocol").read_text().strip() if (CHAIN / "protocol").exists() else PROTOCOL_026
            return 200, {"protocol": protocol, "chain_id": MAINNET, "level": level, "timestamp": time.strftime("%FT%TZ", time.gmtime())}
        case ["GET ", "chains", "main", "chain_id"]:
            return 200, MAINNET
        case ["GET ", "chains", "main", "is_bootstrapped"]:
            return 200, {"bootstrapped": True, "sync_state": "synced"}
        case ["GET ", "chains", "main", "mempool", "pending_operations"]:
            return 200, {"validated": [], "branch_delayed": [], "unprocessed": []}
        case ["POST ", "injection", "operation"]:
            attested[body["level"]] = body["key"]
            return 200, "o" * 51
        case ["GET ", "chains", "main", "blocks", block, *rest]:
            return of_block(level if block == "head" else int(block), rest)
    return 404, ""


def of_block(level: int, path: list[str]) -> tuple[int, object]:
    length = int((CHAIN / "cycle").read_text()) if (CHAIN / "cycle").exists() else 14400
    cycle, position = divmod(level, length)
    file = CHAIN / "registrations"
    registrations = [line.split() for line in file.read_text().splitlines()] if file.exists() else []

    active = dict(zip(("consensus", "companion"), (CHAIN / "keys").read_text().split(), strict=False))
    active |= {role: key for role, key, start in registrations if int(start) <= cycle}

    def registered(wanted: str) -> object:
        pending = [
            {"cycle": int(start), "pkh": key}
            for role, key, start in registrations
            if role == wanted and int(start) > cycle and key != active.get(role)
        ]
        return {"active": {"pkh": active[wanted]} if wanted in active else None, "pendings": pending}

    delegate = {
        "consensus_key": registered("consensus"),
        "companion_key": registered("companion"),
        "participation": {"missed_levels": 0},
        "denunciations": [],
        "deactivated": False,
    }
    match path:
        case ["operations", "0"]:
            return 200, [{"contents": [{"metadata": {"consensus_key": key}}]} for key in filter(None, [attested.get(level - 1)])]
        case ["helpers", "current_level"]:
            return 200, {"level": level, "cycle": cycle, "cycle_position": position}
        case ["context", "constants"]:
            return 200, {"blocks_per_cycle": length}
        case ["helpers", "validators"]:
            return 200, list(active.values())
        case ["votes", "current_period"]:
            return 200, {"voting_period": {"kind": "proposal"}, "remaining": 9}
        case ["context", "delegates", key, *field]:
            if key != (CHAIN / "baker").read_text().strip():
                return 500, [{"id": "delegate.not_registered"}]
            return 200, delegate[field[0]] if field else delegate
    return 404, ""

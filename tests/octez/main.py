#!/usr/bin/python3
"""Stand-ins for octez-client, octez-baker, octez-signer, octez-node, Signatory and TezSign, by the name of the program.

They follow octez's source of December 2026 in their files, options and requests, and refuse what it refuses. `install.sh` sets them up.

They reproduce network-specific options, pending keys, how Octez chooses between two aliases for one key, RPC access lists that depend on
the listening address, retries after a 502, signature verification (except for tz4 keys), and each protocol's check of the proof that
registers a key.
"""

import os
import sys
from pathlib import Path

sys.dont_write_bytecode = True
os.umask(0o077)
try:
    __import__(Path(sys.argv[0]).name.removeprefix("octez-")).main(sys.argv[1:])
except OSError as error:
    sys.exit(f"Error: {error}")

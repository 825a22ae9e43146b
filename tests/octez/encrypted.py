"""Opens an `encrypted:` tz4 key, as in the offline copy of new keys. Needs libsodium."""

import ctypes
import hashlib
import sys
from getpass import getpass
from pathlib import Path

import bls
import keys


def public_key(secret: str, password_file: str | None) -> str:
    """Like Octez, tries each line of the password file, and then asks."""
    for password in Path(password_file).read_text().splitlines() if password_file else []:
        if scalar := decrypt(secret, password):
            return keys.encode("069587cc", bls.public_key(scalar))

    if not sys.stdin.isatty():
        raise OSError("cannot ask for the password of an encrypted key without a terminal")
    if scalar := decrypt(secret, getpass("Enter password for encrypted key: ")):
        return keys.encode("069587cc", bls.public_key(scalar))
    raise OSError("wrong password")


def decrypt(secret: str, password: str) -> int | None:
    data = keys.decode(secret.removeprefix("encrypted:"), 56)
    salt, box = data[:8], data[8:]
    key = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, 32768, 32)

    plain = ctypes.create_string_buffer(32)
    if ctypes.CDLL("libsodium.so.23").crypto_secretbox_open_easy(plain, box, ctypes.c_ulonglong(len(box)), bytes(24), key):
        return None
    return int.from_bytes(plain.raw, "little")

"""Opens an `encrypted:` tz4 key, as in the offline copy of new keys. Needs libsodium."""

import ctypes
import hashlib
import sys
from getpass import getpass
from pathlib import Path

import keys

Point = tuple[int, int]

# The field of BLS12-381, and the generator of its group G1.
PRIME = 0x1A0111EA397FE69A4B1BA7B6434BACD764774B84F38512BF6730D2A0F6B0F6241EABFFFEB153FFFFB9FEFFFFFFFFAAAB
GENERATOR = (
    0x17F1D3A73197D7942695638C4FA9AC0FC3688C4F9774B905A14E3A3F171BAC586C55E83FF97A1AEFFB3AF00ADB22C6BB,
    0x08B3F481E3AAA0F1A09E30ED741D8AE4FCF5E095D5D00AF600DB18CB2C04B3EDD03CC744A2888AE40CAA232946C5E7E1,
)


def public_key(secret: str, password_file: str | None) -> str:
    """Like Octez, tries each line of the password file, and then asks."""
    for password in Path(password_file).read_text().splitlines() if password_file else []:
        if scalar := decrypt(secret, password):
            return encode(multiply(scalar))

    if not sys.stdin.isatty():
        raise OSError("cannot ask for the password of an encrypted key without a terminal")
    if scalar := decrypt(secret, getpass("Enter password for encrypted key: ")):
        return encode(multiply(scalar))
    raise OSError("wrong password")


def decrypt(secret: str, password: str) -> int | None:
    data = keys.decode(secret.removeprefix("encrypted:"), 56)
    salt, box = data[:8], data[8:]
    key = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, 32768, 32)

    plain = ctypes.create_string_buffer(32)
    if ctypes.CDLL("libsodium.so.23").crypto_secretbox_open_easy(plain, box, ctypes.c_ulonglong(len(box)), bytes(24), key):
        return None
    return int.from_bytes(plain.raw, "little")


def multiply(scalar: int) -> Point:
    point = GENERATOR
    for bit in f"{scalar:b}"[1:]:
        point = add(point, point)
        if bit == "1":
            point = add(point, GENERATOR)
    return point


def add(first: Point, second: Point) -> Point:
    (x1, y1), (x2, y2) = first, second
    rise, run = (3 * x1 * x1, 2 * y1) if first == second else (y2 - y1, x2 - x1)
    slope = rise * pow(run, -1, PRIME)
    x = (slope * slope - x1 - x2) % PRIME
    return x, (slope * (x1 - x) - y1) % PRIME


def encode(point: Point) -> str:
    """The top bits say that the point is compressed, and which of its two values y has."""
    x, y = point
    flags = 0b101 if y > PRIME // 2 else 0b100
    return keys.encode("069587cc", (flags << 381 | x).to_bytes(48, "big"))

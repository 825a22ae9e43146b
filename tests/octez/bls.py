"""BLS12-381, because openssl has none. It derives tz4 public keys and verifies proofs of possession.

Quorate uses blst, so this is an independent check. It favors brevity over speed, and must never handle a real secret.
"""

import hashlib
from dataclasses import dataclass
from functools import reduce
from itertools import product

# The curve's parameter determines its field, the order of its groups, and the factor that maps a point into G2.
Z = -0xD201000000010000
ORDER = Z**4 - Z**2 + 1
PRIME = (Z - 1) ** 2 * ORDER // 3 + Z
COFACTOR = (Z**8 - 4 * Z**7 + 5 * Z**6 - 4 * Z**4 + 6 * Z**3 - 4 * Z**2 - 4 * Z + 13) // 9 * (3 * Z**2 - 3)

PROOF_TAG = b"BLS_POP_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_"

# The top three bits of an encoded point.
COMPRESSED, HAS_LARGER_Y = 0b100, 0b001


@dataclass(frozen=True)
class Fp2:
    """A complex number modulo PRIME. The coordinates in G1 have no imaginary part."""

    real: int
    imaginary: int = 0

    def __add__(self, other: "Fp2") -> "Fp2":
        return Fp2((self.real + other.real) % PRIME, (self.imaginary + other.imaginary) % PRIME)

    def __neg__(self) -> "Fp2":
        return Fp2(-self.real % PRIME, -self.imaginary % PRIME)

    def __sub__(self, other: "Fp2") -> "Fp2":
        return self + -other

    def __mul__(self, other: "Fp2") -> "Fp2":
        real = self.real * other.real - self.imaginary * other.imaginary
        imaginary = self.real * other.imaginary + self.imaginary * other.real
        return Fp2(real % PRIME, imaginary % PRIME)

    def __truediv__(self, other: "Fp2") -> "Fp2":
        inverse_norm = pow(other.real**2 + other.imaginary**2, -1, PRIME)
        return self * Fp2(other.real * inverse_norm, -other.imaginary * inverse_norm)

    def __pow__(self, exponent: int) -> "Fp2":
        result = Fp2(1)
        for bit in f"{exponent:b}":
            result = result * result * self if bit == "1" else result * result
        return result

    def square_root(self) -> "Fp2 | None":
        """PRIME² is 9 modulo 16, so this power differs from a root by an eighth root of unity."""
        candidate = self ** ((PRIME**2 + 7) // 16)
        eighth_root = Fp2(1, 1) ** ((PRIME**2 - 1) // 8)
        roots = (candidate * eighth_root**exponent for exponent in range(4))
        return next((root for root in roots if root * root == self), None)

    def is_odd(self) -> bool:
        return (self.real or self.imaginary) % 2 == 1

    def is_larger_than_negation(self) -> bool:
        return (self.imaginary or self.real) > PRIME // 2


Point = tuple[Fp2, Fp2]

GENERATOR = (
    Fp2(0x17F1D3A73197D7942695638C4FA9AC0FC3688C4F9774B905A14E3A3F171BAC586C55E83FF97A1AEFFB3AF00ADB22C6BB),
    Fp2(0x08B3F481E3AAA0F1A09E30ED741D8AE4FCF5E095D5D00AF600DB18CB2C04B3EDD03CC744A2888AE40CAA232946C5E7E1),
)


def public_key(secret: int) -> bytes:
    x, y = multiply(GENERATOR, secret)
    flags = COMPRESSED | (HAS_LARGER_Y if y.is_larger_than_negation() else 0)
    return (flags << 381 | x.real).to_bytes(48, "big")


def is_valid_proof(key: bytes, message: bytes, proof: bytes) -> bool:
    key_point, proof_point = decompress(key), decompress(proof)
    if key_point is None or proof_point is None:
        return False
    return pairing(key_point, hash_to_g2(message)) == pairing(GENERATOR, proof_point)


def decompress(data: bytes) -> Point | None:
    """Reads a point of G1 (48 bytes) or G2 (96 bytes)."""
    flags, first = divmod(int.from_bytes(data[:48], "big"), 1 << 381)
    if len(data) == 48:
        x, constant = Fp2(first), Fp2(4)
    else:
        x, constant = Fp2(int.from_bytes(data[48:], "big"), first), Fp2(4, 4)

    y = (x**3 + constant).square_root()
    if y is None or flags & ~HAS_LARGER_Y != COMPRESSED:
        return None
    return x, (y if y.is_larger_than_negation() == bool(flags & HAS_LARGER_Y) else -y)


def slope(first: Point, second: Point) -> Fp2:
    (x1, y1), (x2, y2) = first, second
    return Fp2(3) * x1 * x1 / (y1 + y1) if first == second else (y2 - y1) / (x2 - x1)


def add(first: Point, second: Point) -> Point:
    (x1, y1), (x2, _) = first, second
    steepness = slope(first, second)
    x = steepness * steepness - x1 - x2
    return x, steepness * (x1 - x) - y1


def multiply(point: Point, scalar: int) -> Point:
    result = point
    for bit in f"{scalar:b}"[1:]:
        result = add(result, result)
        if bit == "1":
            result = add(result, point)
    return result


def hash_to_g2(message: bytes) -> Point:
    """Follows RFC 9380."""
    tag = PROOF_TAG + bytes([len(PROOF_TAG)])
    seed = hashlib.sha256(bytes(64) + message + (256).to_bytes(2, "big") + b"\0" + tag).digest()
    block, stream = bytes(32), b""
    for index in range(1, 9):
        block = hashlib.sha256(bytes(a ^ b for a, b in zip(seed, block, strict=True)) + bytes([index]) + tag).digest()
        stream += block

    numbers = [int.from_bytes(stream[start : start + 64], "big") % PRIME for start in range(0, 256, 64)]
    return multiply(add(map_to_curve(Fp2(*numbers[:2])), map_to_curve(Fp2(*numbers[2:]))), COFACTOR)


def map_to_curve(number: Fp2) -> Point:
    """The simplified SWU map leads to the curve y² = x³ + ax + b, and an isogeny from there to G2's."""
    a, b = Fp2(0, 240), Fp2(1012, 1012)

    def y_squared(x: Fp2) -> Fp2:
        return x**3 + a * x + b

    ratio = -Fp2(2, 1) * number * number
    x = -b / a * (Fp2(1) + Fp2(1) / (ratio * ratio + ratio))
    # If this x isn't on the curve, `ratio` times it is.
    while (y := y_squared(x).square_root()) is None:
        x = ratio * x
    if y.is_odd() != number.is_odd():
        y = -y

    # Vélu's formulas spare us the RFC's table of coefficients.
    kernel = Fp2(-6, 6)
    v, u = Fp2(6) * kernel * kernel + a + a, Fp2(4) * y_squared(kernel)
    inverse = Fp2(1) / (x - kernel)
    return (x + v * inverse + u * inverse**2) / Fp2(9), y * (Fp2(1) - v * inverse**2 - (u + u) * inverse**3) / Fp2(-27)


# An element of the pairing's field, as the 12 coefficients of a polynomial in w, where w⁶ = 1 + i.
Fp12 = list[int]
ONE: Fp12 = [1] + [0] * 11


def times(first: Fp12, second: Fp12) -> Fp12:
    result = [0] * 23
    for i, j in product(range(12), repeat=2):
        result[i + j] += first[i] * second[j]
    # w¹² = 2w⁶ - 2
    for degree in reversed(range(12, 23)):
        result[degree - 6] += 2 * result[degree]
        result[degree - 12] -= 2 * result[degree]
    return [coefficient % PRIME for coefficient in result[:12]]


def pairing(in_g1: Point, in_g2: Point) -> Fp12:
    """Computes the Tate pairing."""

    def line(first: Point, second: Point) -> Fp12:
        steepness = slope(first, second)
        terms = [in_g2[1], -steepness * in_g2[0], Fp2(0), steepness * first[0] - first[1], Fp2(0), Fp2(0)]
        return [term.real - term.imaginary for term in terms] + [term.imaginary for term in terms]

    # The last line of Miller's loop is vertical, and the final exponentiation would erase it anyway.
    point, value = in_g1, ONE
    for bit in f"{ORDER - 1:b}"[1:]:
        point, value = add(point, point), reduce(times, [value, value, line(point, point)])
        if bit == "1":
            point, value = add(point, in_g1), times(value, line(point, in_g1))

    result = ONE
    for bit in f"{(PRIME**12 - 1) // ORDER:b}":
        result = reduce(times, [result, result, value] if bit == "1" else [result, result])
    return result

"""The proofs with which the chain lets a baker register a consensus or companion key (`validate.ml` and `apply.ml`)."""

import bls
import keys

# Protocols 023 to 026, by the start of their hashes.
BEFORE_VIENNA = ("PtSeouLo", "PtTALLiN", "PsUshuai", "PtUSHuai")


def required_message(protocol: str, chain: str, baker: str, public: str) -> bytes | None:
    """Returns what the key must sign, or `None` if it must not have a proof."""
    if not protocol.startswith(BEFORE_VIENNA):
        return b"Tezos consensus key" + keys.decode(chain, 4) + keys.binary(baker) + keys.binary(public)
    return keys.binary(public)[1:] if public.startswith("BLpk") else None


def verify(public: str, message: bytes, proof: str) -> bytes:
    """Returns the proof as an operation contains it."""
    if not public.startswith("BLpk"):
        keys.verify(public, message, proof)
        return keys.decode(proof, 64)

    raw = keys.decode(proof, 96)
    if not proof.startswith("BLsig") or not bls.is_valid_proof(keys.binary(public)[1:], message, raw):
        raise OSError("the signature does not match")
    return raw

"""HPKE sealing and public key validation."""

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.builders import identity
from tests.support.hypothesis_examples import count_examples
from unibus._errors import SealedKeyInvalidError
from unibus.crypto import sealing
from unibus.crypto.sealing import PUBLIC_BYTES, SEALED_BYTES, SealingKey
from unibus.errors import InvalidInputError

ADA, BOB = identity("ada").sealing, identity("bob").sealing
SECRET = bytes(range(32))
PROBE = X25519PrivateKey.from_private_bytes(bytes(32))
EIGHTH_ORDER = (  # RFC 7748 section 6.1 refers to https://cr.yp.to/ecdh.html#validate, which lists them
    325606250916557431795983626356110631294008115727848805560023387167927233504,
    39382357235489614581723060781553021112529911719440698176882885853963445705823,
)
SEALED = sealing.seal(ADA.public, SECRET, b"info")


def test_only_recipient_can_decrypt() -> None:
    assert len(SEALED) == SEALED_BYTES
    assert ADA.open(SEALED, b"info") == SECRET
    with pytest.raises(SealedKeyInvalidError):
        BOB.open(SEALED, b"info")


@pytest.mark.parametrize("info", [b"", b"inf", b"info\0", b"INFO"])
def test_wrong_info_is_rejected(info: bytes) -> None:
    with pytest.raises(SealedKeyInvalidError):
        ADA.open(SEALED, info)


def test_sealing_is_randomized() -> None:
    second = sealing.seal(ADA.public, SECRET, b"info")
    assert second[:7] == SEALED[:7]
    assert second[7:1127] != SEALED[7:1127]
    assert second[1127:] != SEALED[1127:]
    assert SECRET not in SEALED


def test_header_format() -> None:
    # RFC 9180 section 7: HKDF-SHA256 is 0x0001, AES-256-GCM is 0x0002; MLKEM768-X25519 is 0x647a.
    assert SEALED[:7].hex() == "01" + "647a" + "0001" + "0002"


@settings(deadline=None, max_examples=count_examples(60))
@given(st.integers(0, SEALED_BYTES - 1), st.integers(1, 255))
def test_modified_byte_is_detected(index: int, flip: int) -> None:
    with pytest.raises(SealedKeyInvalidError):
        ADA.open(SEALED[:index] + bytes([SEALED[index] ^ flip]) + SEALED[index + 1 :], b"info")


@given(st.binary(max_size=40))
def test_wrong_length_is_rejected(data: bytes) -> None:
    for sealed in (data, SEALED[:7] + data, SEALED + data + b"\0"):
        with pytest.raises(SealedKeyInvalidError, match="unsupported sealed key format"):
            ADA.open(sealed, b"info")


@given(st.binary(max_size=40))
def test_invalid_public_key_is_rejected(data: bytes) -> None:
    for public in (data, ADA.public + data + b"\0", ADA.public[:-1], ADA.public[:1184] + bytes(32)):
        with pytest.raises(InvalidInputError):
            sealing.seal(public, SECRET, b"")
    assert sealing.check_public(ADA.public) == ADA.public


@settings(deadline=None, max_examples=count_examples(200))
@given(st.integers(0, 767), st.sampled_from([0, 3328, 3329, 3330, 4095]) | st.integers(0, 4095))
def test_out_of_range_coefficient_is_rejected(index: int, value: int) -> None:
    bits = int.from_bytes(ADA.public[:1152], "little") & ~(0xFFF << 12 * index) | value << 12 * index
    public = bits.to_bytes(1152, "little") + ADA.public[1152:]
    assert passes_check(public) == (value < 3329)


@pytest.mark.parametrize("highest_bit", [0, 1 << 255])
@pytest.mark.parametrize("near", [0, 2**255 - 19, 2**255, *EIGHTH_ORDER])
def test_small_order_check_matches_library(near: int, highest_bit: int) -> None:
    for point in range(max(0, near - 20), min(near + 3, 2**255)):
        classical = (point | highest_bit).to_bytes(32, "little")
        assert passes_check(ADA.public[:1184] + classical) == exchange_succeeds(classical)


def passes_check(public: bytes) -> bool:
    try:
        return sealing.check_public(public) == public
    except InvalidInputError:
        return False


def exchange_succeeds(classical: bytes) -> bool:
    try:
        return bool(PROBE.exchange(X25519PublicKey.from_public_bytes(classical)))
    except ValueError:
        return False


def test_seed_determines_both_keys() -> None:
    first, second = SealingKey.from_seed(bytes(32)), SealingKey.from_seed(bytes(31) + b"\1")
    assert len(first.public) == PUBLIC_BYTES
    assert first.public[:1184] != second.public[:1184]
    assert first.public[1184:] != second.public[1184:]
    assert SealingKey.from_seed(bytes(32)).public == first.public

"""Room key sealing, commitments and epoch links."""

import hashlib
import hmac
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import identity
from unibus._errors import SealedKeyInvalidError
from unibus.crypto.encoding import b64u
from unibus.crypto.roomkey import EpochRef, commitment, follow_link, link, open_sealed, seal_to, sealed_digest
from unibus.crypto.sealing import seal

ADA, BOB = identity("ada"), identity("bob")
EPOCH = EpochRef(b64u(bytes(32)), "a" * 26, 2)
PREVIOUS_EPOCH = replace(EPOCH, number=1)
KEY, OLD_KEY = bytes(range(32)), bytes(range(32, 64))
OTHER_EPOCHS = [
    replace(EPOCH, bus=b64u(b"\1" * 32)),
    replace(EPOCH, room="b" * 26),
    replace(EPOCH, number=3),
    replace(EPOCH, number=1),
]


def test_sealed_key_round_trip() -> None:
    assert (
        open_sealed(
            ADA.sealing,
            ADA.device.nkey,
            seal_to(KEY, EPOCH, ADA.device.nkey, ADA.sealing.public),
            EPOCH,
            commitment(KEY, EPOCH),
        )
        == KEY
    )


@pytest.mark.parametrize("other", OTHER_EPOCHS)
def test_sealed_key_is_bound_to_epoch(other: EpochRef) -> None:
    sealed = seal_to(KEY, EPOCH, ADA.device.nkey, ADA.sealing.public)
    with pytest.raises(SealedKeyInvalidError):
        open_sealed(ADA.sealing, ADA.device.nkey, sealed, other, commitment(KEY, other))


def test_sealed_key_is_bound_to_recipient() -> None:
    # Encrypted to Ada's key but bound to Bob, so entries cannot be swapped between recipients.
    with pytest.raises(SealedKeyInvalidError):
        open_sealed(
            ADA.sealing,
            ADA.device.nkey,
            seal_to(KEY, EPOCH, BOB.device.nkey, ADA.sealing.public),
            EPOCH,
            commitment(KEY, EPOCH),
        )
    with pytest.raises(SealedKeyInvalidError):
        open_sealed(
            ADA.sealing,
            ADA.device.nkey,
            seal_to(KEY, EPOCH, BOB.device.nkey, BOB.sealing.public),
            EPOCH,
            commitment(KEY, EPOCH),
        )


def test_sealed_key_must_match_commitment() -> None:
    sealed = seal_to(OLD_KEY, EPOCH, ADA.device.nkey, ADA.sealing.public)
    with pytest.raises(SealedKeyInvalidError, match="does not match the record's commitment"):
        open_sealed(ADA.sealing, ADA.device.nkey, sealed, EPOCH, commitment(KEY, EPOCH))


def test_wrong_key_length_is_rejected() -> None:
    # HMAC pads keys with zeros, so appending a zero byte would not change the commitment.
    info = EPOCH.bind("unibus sealed key v1", ADA.device.nkey)
    for key in (KEY[:31], KEY + b"\0", b""):
        with pytest.raises(SealedKeyInvalidError):
            open_sealed(
                ADA.sealing, ADA.device.nkey, seal(ADA.sealing.public, key, info), EPOCH, commitment(KEY, EPOCH)
            )


def test_commitment_format() -> None:
    parts = [b"unibus epoch commitment v1", EPOCH.bus.encode(), EPOCH.room.encode(), (2).to_bytes(8, "big")]
    message = b"".join(len(part).to_bytes(4, "big") + part for part in parts)
    assert commitment(KEY, EPOCH) == hmac.new(KEY, message, hashlib.sha256).digest()
    assert len({commitment(KEY, epoch) for epoch in [EPOCH, *OTHER_EPOCHS]}) == 5


def test_link_round_trip() -> None:
    ciphertext = link(KEY, EPOCH, OLD_KEY)
    assert len(ciphertext) == 48
    assert follow_link(KEY, EPOCH, ciphertext, commitment(OLD_KEY, PREVIOUS_EPOCH)) == OLD_KEY


@pytest.mark.parametrize("other", OTHER_EPOCHS[:3])
def test_link_is_bound_to_epoch(other: EpochRef) -> None:
    with pytest.raises(SealedKeyInvalidError, match="cannot decrypt"):
        follow_link(KEY, other, link(KEY, EPOCH, OLD_KEY), commitment(OLD_KEY, PREVIOUS_EPOCH))


def test_link_must_match_commitment() -> None:
    with pytest.raises(SealedKeyInvalidError, match="does not match"):
        follow_link(KEY, EPOCH, link(KEY, EPOCH, KEY), commitment(OLD_KEY, PREVIOUS_EPOCH))


def test_old_key_cannot_decrypt_link() -> None:
    with pytest.raises(SealedKeyInvalidError):
        follow_link(OLD_KEY, EPOCH, link(KEY, EPOCH, OLD_KEY), commitment(KEY, EPOCH))


@given(st.binary(max_size=60))
def test_random_link_is_rejected(ciphertext: bytes) -> None:
    with pytest.raises(SealedKeyInvalidError):
        follow_link(KEY, EPOCH, ciphertext, commitment(OLD_KEY, PREVIOUS_EPOCH))


@given(
    st.dictionaries(
        st.sampled_from([ADA.device.nkey, BOB.device.nkey, identity("cyd").device.nkey]), st.binary(max_size=5)
    )
)
def test_digest_covers_keys_and_recipients(sealed: dict[str, bytes]) -> None:
    digest = sealed_digest(sealed)
    assert sealed_digest(dict(reversed(sealed.items()))) == digest
    for user, old in sealed.items():
        assert sealed_digest({**sealed, user: old + b"\0"}) != digest
        assert sealed_digest({u: key for u, key in sealed.items() if u != user}) != digest
    assert sealed_digest({**sealed, "U" + "A" * 55: b""}) != digest


def test_digest_detects_swapped_keys() -> None:
    assert sealed_digest({ADA.device.nkey: b"1", BOB.device.nkey: b"2"}) != sealed_digest(
        {ADA.device.nkey: b"2", BOB.device.nkey: b"1"}
    )

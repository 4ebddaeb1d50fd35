"""Identities and cards."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.bindings import crypto_sign_SEEDBYTES

from tests.support.builders import first_identity
from tests.support.forging import card, sealing_field
from unibus.crypto import jws, sealing
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.identity import CARD_TYP, IdentityKeys, read_card
from unibus.errors import InvalidInputError

ADA, BOB = first_identity("ada"), first_identity("bob")
# X25519 points of small order (RFC 7748 section 6.1), for which every shared secret is zero.
SMALL_ORDER = [
    "00" * 32,
    "01" + "00" * 31,
    "e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800",
    "5f9c95bca3508c24b1d0b1559c83ef5b04445cc4581c8e86d8224eddd09f1157",
    "ec" + "ff" * 30 + "7f",
]


def test_derivation_is_deterministic() -> None:
    restored = IdentityKeys.from_seed(ADA.seed)
    assert (restored.device.nkey, restored.sealing.public, restored.card()) == (
        ADA.device.nkey,
        ADA.sealing.public,
        ADA.card(),
    )
    assert ADA.device.nkey != BOB.device.nkey
    assert ADA.sealing.public != BOB.sealing.public
    assert len(ADA.signing.seed) == crypto_sign_SEEDBYTES


def test_card_round_trip() -> None:
    bundle = read_card(ADA.card())
    assert (bundle.user, bundle.sealing, bundle.text) == (ADA.device.nkey, ADA.sealing.public, ADA.card())
    assert card() == ADA.card()


@pytest.mark.parametrize(
    "text",
    [
        card("bob"),
        card("bob", user=ADA.device.nkey),
        card(user=BOB.device.nkey),
        card(typ="unibus-record+jws"),
        card(v=2),
        card(v=True),
        card(v=1.0),
        card(v="1"),
        card(handle="ada"),
        card(sealing=sealing_field(ADA.sealing.public, more=1)),
        card(sealing=sealing_field(ADA.sealing.public, suite="X25519")),
        card(sealing=sealing_field(ADA.sealing.public[:-1])),
        card(sealing=sealing_field(ADA.sealing.public + b"\0")),
        card(sealing=sealing_field(b"\xff" * 1184 + ADA.sealing.public[1184:])),
        card(sealing={"key": 7, "suite": sealing.SUITE}),
        card(sealing={"key": b64u(ADA.sealing.public) + "=", "suite": sealing.SUITE}),
        card(sealing=b64u(ADA.sealing.public)),
        ADA.card()[:-1],
        ADA.card() + "\n",
        ADA.card() + "ä",
        ADA.card() + "\ud800",
        "",
        ADA.device.nkey,
    ],
    ids=range(23),
)
def test_invalid_card_is_rejected(text: str) -> None:
    with pytest.raises(InvalidInputError):
        read_card(text)


@pytest.mark.parametrize("point", SMALL_ORDER)
def test_small_order_sealing_key_is_rejected(point: str) -> None:
    # Otherwise its owner could block every key rotation in their rooms.
    with pytest.raises(InvalidInputError, match="not a sealing key"):
        read_card(card(sealing=sealing_field(ADA.sealing.public[:1184] + bytes.fromhex(point))))


@given(st.integers(0, len(ADA.card()) - 1), st.sampled_from("ABCXYZabcxyz0189-_.=+/ "))
def test_modified_character_is_detected(offset: int, character: str) -> None:
    changed = ADA.card()[:offset] + character + ADA.card()[offset + 1 :]
    if changed != ADA.card():
        with pytest.raises(InvalidInputError):
            read_card(changed)


@given(
    st.recursive(
        st.none() | st.integers() | st.text(max_size=5),
        lambda x: st.dictionaries(st.sampled_from(["v", "user", "sealing", "key", "suite"]), x),
    )
)
def test_random_signed_payload_is_rejected(payload: object) -> None:
    try:
        raw = dump_json(payload)
    except UnicodeEncodeError:  # a lone surrogate, which cannot be sent either
        return
    with pytest.raises(InvalidInputError):
        read_card(jws.sign(ADA.signing, CARD_TYP, raw).decode())

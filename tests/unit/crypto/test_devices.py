"""Device cards, sealed seeds, links between seeds, and recovery codes."""

import re
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import with_flipped_bit
from tests.support.forging import payload_of, sealing_field
from unibus._errors import SealedKeyInvalidError
from unibus.crypto import jws
from unibus.crypto.devices import (
    CARD_TYP,
    MAX_LINK_BYTES,
    MAX_LINKED_SEEDS,
    UserKeyRef,
    create_device_card,
    follow_seed_link,
    link_seeds,
    open_seed,
    read_device_card,
    seal_seed,
)
from unibus.crypto.encoding import dump_json
from unibus.crypto.identity import IdentityKeys, read_card
from unibus.crypto.recovery import new_recovery_code, read_recovery_code, recovery_identity
from unibus.errors import InvalidInputError

PHONE, LAPTOP = (IdentityKeys.from_secret(sha256(name).digest()) for name in (b"phone", b"laptop"))
CARD = create_device_card(PHONE, "a bus", "a user")
SEED, REF = bytes(range(32)), UserKeyRef("a bus", "a user", 3)
OTHER_REFS = [REF._replace(bus="another"), REF._replace(user="another"), REF._replace(generation=4)]
CODE = "AAAQE-AYEAU-DAOCA-JBIFQ-YDIOB-4IBCE-QT46X-L6V37"  # bytes 0 to 19


def test_card_is_read_back() -> None:
    assert read_device_card(CARD.text) == CARD == create_device_card(PHONE, "a bus", "a user")


def test_device_key_is_not_the_key_that_other_devices_get() -> None:
    assert CARD.sealing == PHONE.device_key().public != PHONE.sealing.public


def test_digits_depend_on_both_keys() -> None:
    payload = payload_of(CARD.text.encode())
    other_signer = jws.sign(LAPTOP.signing, CARD_TYP, dump_json(payload))
    payload["sealing"] = sealing_field(LAPTOP.sealing.public)
    other_key = jws.sign(PHONE.signing, CARD_TYP, dump_json(payload))
    assert re.fullmatch(r"\d{5}( \d{5}){3}", CARD.digits)
    assert len({CARD.digits, *(read_device_card(card.decode()).digits for card in (other_signer, other_key))}) == 3


@pytest.mark.parametrize(
    "changes",
    [
        {"v": 2},
        {"v": True},
        {"bus": None},
        {"user": 1},
        {"extra": 1},
        {"sealing": sealing_field(CARD.sealing, suite="another")},
        {"sealing": sealing_field(CARD.sealing, extra=1)},
        {"sealing": sealing_field(CARD.sealing[:-1])},
        {"sealing": sealing_field(CARD.sealing[:-32] + bytes(32))},
    ],
    ids=["version", "true", "bus", "user", "field", "suite", "key field", "short key", "small-order key"],
)
def test_signed_but_invalid_card_is_rejected(changes: dict[str, object]) -> None:
    text = jws.sign(PHONE.signing, CARD_TYP, dump_json(payload_of(CARD.text.encode()) | changes))
    with pytest.raises(InvalidInputError):
        read_device_card(text.decode())


def test_card_cannot_be_moved_to_another_user() -> None:
    header, _, signature = CARD.text.split(".")
    payload = create_device_card(PHONE, "a bus", "another user").text.split(".")[1]
    with pytest.raises(InvalidInputError, match="invalid device card"):
        read_device_card(f"{header}.{payload}.{signature}")


def test_user_cards_and_device_cards_are_not_interchangeable() -> None:
    with pytest.raises(InvalidInputError, match="invalid device card"):
        read_device_card(PHONE.card())
    with pytest.raises(InvalidInputError, match="invalid identity card"):
        read_card(CARD.text)


def test_sealed_seed_is_bound_to_device_bus_user_and_generation() -> None:
    sealed = seal_seed(SEED, REF, PHONE.device, CARD.sealing)
    assert open_seed(PHONE, sealed, REF) == SEED
    for attempt in [
        (LAPTOP, sealed, REF),
        (PHONE, seal_seed(SEED, REF, LAPTOP.device, CARD.sealing), REF),
        (PHONE, with_flipped_bit(sealed, len(sealed) - 1), REF),
        *((PHONE, sealed, ref) for ref in OTHER_REFS),
    ]:
        with pytest.raises(SealedKeyInvalidError):
            open_seed(*attempt)


@given(st.dictionaries(st.integers(1, 2**32 - 1), st.binary(min_size=32, max_size=32), max_size=MAX_LINKED_SEEDS))
def test_link_is_read_back(earlier: dict[int, bytes]) -> None:
    link = link_seeds(SEED, REF, earlier)
    assert len(link) <= MAX_LINK_BYTES
    assert follow_seed_link(SEED, REF, link) == earlier


def test_link_is_bound_to_seed_bus_user_and_generation() -> None:
    link = link_seeds(SEED, REF, {1: bytes(32)})
    for attempt in [
        (bytes(32), REF, link),
        (SEED, REF, with_flipped_bit(link, 0)),
        (SEED, REF, b""),
        *((SEED, ref, link) for ref in OTHER_REFS),
    ]:
        assert follow_seed_link(*attempt) == {}


def test_recovery_codes_are_random_and_grouped() -> None:
    first, second = new_recovery_code(), new_recovery_code()
    assert re.fullmatch("[A-Z2-7]{5}(-[A-Z2-7]{5}){7}", first)
    assert read_recovery_code(first) != read_recovery_code(second)


def test_recovery_code_ignores_case_spacing_and_lookalike_digits() -> None:
    retyped = CODE.translate(str.maketrans("OIB-", "018 ")).lower() + "\n"
    assert read_recovery_code(retyped) == read_recovery_code(CODE) == bytes(range(20))


def test_every_mistyped_character_is_detected_and_not_quoted() -> None:
    text = CODE.replace("-", "")
    typos = [text[:at] + wrong + text[at + 1 :] for at in range(len(text)) for wrong in "Z79é=" if wrong != text[at]]
    for typo in [*typos, text[:-1], text + "A", ""]:
        with pytest.raises(InvalidInputError, match="type it again") as error:
            read_recovery_code(typo)
        assert text[10:15] not in error.value.message


def test_recovery_key_differs_between_buses() -> None:
    assert recovery_identity(CODE, "a bus").device == recovery_identity(CODE.lower(), "a bus").device
    assert recovery_identity(CODE, "a bus").device != recovery_identity(CODE, "another bus").device

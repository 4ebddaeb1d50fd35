"""Checks `devices.json` as another implementation would. Its logs are checked with the others, in `test_vectors`."""

import pytest

from tests.support.builders import reduce_room
from tests.vectors.test_vectors import Case, cases, directory, load, raises_code
from unibus._errors import DeviceUnknownError, UserKeyUnreadableError
from unibus.client._logs.user_keys import UserKeys
from unibus.client._reading.decryptor import check_publisher
from unibus.client._reading.validator import FrameValidator
from unibus.crypto.devices import UserKeyRef, create_device_card, follow_seed_link, open_seed, read_device_card
from unibus.crypto.frames import open_frame, read_envelope
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.invites import read_token
from unibus.crypto.recovery import read_recovery_code, recovery_identity
from unibus.crypto.sealing import SealingKey
from unibus.errors import InvalidInputError
from unibus.model.records import read_record
from unibus.model.subjects import room_messages

FILE = "devices.json"


def key_ref(case: Case) -> UserKeyRef:
    return UserKeyRef(case["bus"], case["user"], case["generation"])


@cases(FILE, "cards")
def test_cards(case: Case) -> None:
    card = create_device_card(IdentityKeys.from_seed(case["seed"]), case["bus"], case["user"])
    assert (card.device.nkey, card.text, card.digits) == (case["device"], case["card"], case["digits"])
    assert read_device_card(case["card"]) == card


@cases(FILE, "cards_invalid")
def test_invalid_cards(case: Case) -> None:
    with raises_code(case["error"]):
        read_device_card(case["card"])


def open_case(case: Case) -> bytes:
    return open_seed(IdentityKeys.from_seed(case["seed"]), bytes.fromhex(case["sealed_hex"]), key_ref(case))


@cases(FILE, "sealed_seeds")
def test_sealed_seeds(case: Case) -> None:
    assert open_case(case).hex() == case["user_key_seed_hex"]


@cases(FILE, "sealed_seeds_invalid")
def test_invalid_sealed_seeds(case: Case) -> None:
    with raises_code(case["error"]):
        open_case(case)


@cases(FILE, "seed_links")
def test_seed_links(case: Case) -> None:
    seeds = follow_seed_link(bytes.fromhex(case["user_key_seed_hex"]), key_ref(case), bytes.fromhex(case["link_hex"]))
    assert {str(generation): seed.hex() for generation, seed in seeds.items()} == case["seeds_hex"]


@cases(FILE, "recovery_codes")
def test_recovery_codes(case: Case) -> None:
    assert recovery_identity(case["code"], case["bus"]).seed == case["seed"]


@cases(FILE, "recovery_codes_invalid")
def test_invalid_recovery_codes(case: Case) -> None:
    with raises_code(case["error"]):
        read_recovery_code(case["code"])


def test_link_token() -> None:
    case = load(FILE, "link_token")
    token = read_token(case["token"])
    assert (token.bus, token.user, token.url) == (case["bus"], case["user"], case["url"])
    assert (token.key.seed.hex(), token.handle) == (case["seed_hex"], case["handle"])
    for text in case["refused"]:
        with pytest.raises(InvalidInputError):
            read_token(text)


@cases(FILE, "user_keys")
def test_user_keys(case: Case) -> None:
    state, identity = directory(FILE), IdentityKeys.from_seed(case["seed"])
    keys = UserKeys(identity)
    for key in state.user_keys[state.user_of(identity.device)]:
        if seed := case["seeds_hex"].get(str(key.generation)):
            assert keys.get(state, key.sequence).public == SealingKey.from_seed(bytes.fromhex(seed)).public
        else:
            with raises_code(UserKeyUnreadableError.code):
                keys.get(state, key.sequence)


def validate_frame(case: Case) -> str:
    users, frame = directory(FILE), bytes.fromhex(case["frame_hex"])
    [records] = (room["records"] for room in load(FILE, "rooms") if room["room"] == case["room"])
    room = reduce_room(users.bus or "", case["room"], (read_record(item["record"].encode()) for item in records), users)
    envelope = read_envelope(frame)
    if envelope.device not in users.devices:
        raise DeviceUnknownError
    sender = users.user_of(envelope.device)
    check_publisher(case["subject"], room_messages(room.id, sender))
    content = open_frame(frame, envelope, bytes.fromhex(case["room_key_hex"]), room.epoch_ref(envelope.epoch))
    FrameValidator().accept(envelope, content, room, users)
    return sender


@cases(FILE, "frames")
def test_frames(case: Case) -> None:
    if "error" in case:
        with raises_code(case["error"]) as caught:
            validate_frame(case)
        assert caught.value.code == case["error"]
    else:
        assert validate_frame(case) == case["sender"]

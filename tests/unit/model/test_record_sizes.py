"""Each record type's maximum size admits its largest record, as other JSON encoders would write it."""

import json

import pytest

from tests.support.builders import ANY_DIGEST, first_identity, salt, user
from tests.support.forging import header, pad_record, token
from unibus._errors import MalformedRecordError
from unibus.crypto.devices import MAX_LINK_BYTES, create_device_card
from unibus.crypto.encoding import b64u
from unibus.crypto.sealing import SEALED_BYTES
from unibus.model.bodies import DIRECTORY_TYPES, MAX_DEVICES, MAX_NOTE_LENGTH, ROOM_TYPES
from unibus.model.records import DEFAULT_MAX_BYTES, MAX_BYTES, RECORD_TYPES, read_record

ADA, KEYS = first_identity("ada"), [user(str(number)) for number in range(MAX_DEVICES + 1)]
SEED = b64u(bytes(SEALED_BYTES))
LARGEST_FIELDS: dict[str, object] = {
    **dict.fromkeys(("user", "invite", "successor", "sender"), KEYS[0]),
    **dict.fromkeys(("expires", "bytes"), 2**40),
    **dict.fromkeys(("seconds", "counter", "key_epoch"), 2**32 - 1),
    **dict.fromkeys(("salt", "session"), salt("")),
    **dict.fromkeys(("handle", "name"), "h" * 32),
    "role": "member",
    "card": ADA.card(),
    "proof": b64u(bytes(64)),
    "key": SEED,
    "sealing": b64u(ADA.sealing.public),
    "sealed": ANY_DIGEST,
    "previous": b64u(bytes(MAX_LINK_BYTES)),
    "devices": KEYS[1:],
    "history": "since-join",
    "epoch": {"number": 2**32 - 1, "commitment": ANY_DIGEST, "previous": "A" * 64},
    "frame": "f" * 40,
    "number": 2**53 - 1,
    "offset": 999_999,
    "ciphertext": "A" * 1403,
    "data": "A" * MAX_NOTE_LENGTH,
    "level": 2**16,
}
DEVICE_FIELDS: dict[str, object] = {
    "card": create_device_card(ADA, ANY_DIGEST, KEYS[0]).text,
    "sealed": dict.fromkeys(KEYS, SEED),
}
OVERRIDES: dict[str, dict[str, object]] = {
    **dict.fromkeys(("device.request", "device.add", "device.revoke", "user.rekey", "recovery.replace"), DEVICE_FIELDS),
    "room.create": {"name": "\N{GRINNING FACE}" * 64},
    "log.note": {"name": "n" * 64},
    "room.retention": {"bytes": 2**50},
}


@pytest.mark.parametrize("record_type", RECORD_TYPES)
def test_largest_record_fits_and_padding_does_not(record_type: str) -> None:
    fields, in_room = LARGEST_FIELDS | OVERRIDES.get(record_type, {}), record_type in ROOM_TYPES
    payload = {
        "v": 1,
        "bus": ANY_DIGEST,
        "log": "room/" + "a" * 26 if in_room else "directory",
        "seq": 2**31,
        "prev": ANY_DIGEST,
        "at": 2**40,
        "dir": {"seq": 2**31, "hash": ANY_DIGEST} if in_room else None,
        "type": record_type,
        "body": {name: fields[name] for name in (DIRECTORY_TYPES | ROOM_TYPES)[record_type].model_fields},
    }
    raw = token(json.dumps(header(), indent=4).encode(), json.dumps(payload, indent=4).encode())
    limit = MAX_BYTES.get(record_type, DEFAULT_MAX_BYTES)
    assert read_record(raw).type == record_type
    assert len(read_record(pad_record(raw, limit)).raw) == limit
    with pytest.raises(MalformedRecordError, match=f"at most {limit:,} bytes, not {limit + 1:,}"):
        read_record(pad_record(raw, limit + 1))

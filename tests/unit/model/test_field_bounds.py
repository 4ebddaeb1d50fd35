"""Each field accepts the values at its bounds and refuses the next ones. The numbers are those of the protocol."""

from collections.abc import Sequence

import pytest
from pydantic import ValidationError

from tests.support.builders import ANY_DIGEST, first_identity, salt, user
from unibus.crypto.encoding import b64u
from unibus.crypto.sealing import SEALED_BYTES
from unibus.model.blobs import MAX_MANIFEST_BYTES, MAX_PART_BYTES, BlobManifest
from unibus.model.bodies import (
    MAX_ROOM_MEMBERS,
    DeviceAdd,
    Epoch,
    InviteCreate,
    LogNote,
    LogUpgrade,
    RoomCreate,
    RoomDelete,
    RoomRetention,
    RoomTopic,
    StrictModel,
    UserJoin,
    UserLock,
    UserRekey,
)
from unibus.model.headers import QUEUE_EVENT, Attachment, HeaderBlock
from unibus.model.records import DirectoryRef, Payload

ADA = user("ada")
MISTYPED = ADA[:-1] + ("B" if ADA.endswith("A") else "A")
ADD = DeviceAdd(card="", key=b64u(bytes(SEALED_BYTES)))
ATTACHMENT = Attachment(id=ANY_DIGEST, name="a", size=1)
DELETE = RoomDelete(frame="0" * 40, sender=ADA, session=salt(""), counter=1, number=1)
EPOCH = Epoch(number=1, commitment=ANY_DIGEST)
CREATE = RoomCreate(name="a", salt=salt(""), history="shared", epoch=EPOCH, sealed=ANY_DIGEST)
HEADERS = HeaderBlock()
INVITE = InviteCreate(invite=ADA, role="member", expires=1)
JOIN = UserJoin(invite=ADA, handle="ada", card="", proof="A" * 86)
MANIFEST = BlobManifest(name="a", size=1, key=ANY_DIGEST)
NOTE = LogNote(name="a", data="")
PAYLOAD = Payload(v=1, bus=None, log="directory", seq=1, prev=None, at=1, dir=None, type="", body={})
REKEY = UserRekey(sealing=b64u(first_identity("ada").sealing.public), sealed={}, previous="")
TOPIC = RoomTopic(key_epoch=1, ciphertext=b64u(bytes(28)))

RANGES: list[tuple[StrictModel, str, int, int]] = [
    (PAYLOAD, "v", 1, 1),
    (PAYLOAD, "seq", 1, 2**31),
    (PAYLOAD, "at", 0, 2**40),
    (DirectoryRef(seq=1, hash=ANY_DIGEST), "seq", 1, 2**31),
    (INVITE, "expires", 0, 2**40),
    (EPOCH, "number", 1, 2**32 - 1),
    (RoomRetention(), "seconds", 60, 2**32),
    (RoomRetention(), "bytes", 2**16, 2**50),
    (DELETE, "counter", 0, 2**32 - 1),
    (DELETE, "number", 1, 2**53 - 1),
    (DELETE, "offset", 0, 999_999),
    (TOPIC, "key_epoch", 1, 2**32 - 1),
    (LogUpgrade(level=2), "level", 2, 65_536),
    (HEADERS, "reply_hint", 0, 2**53 - 1),
    (ATTACHMENT, "size", 0, 2**53 - 1),
]
# A model, a field, its valid values and its invalid ones.
VALUES: list[tuple[StrictModel, str, Sequence[object], Sequence[object]]] = [
    *((model, field, [low, high], [low - 1, high + 1, str(low)]) for model, field, low, high in RANGES),
    (JOIN, "invite", [ADA], [MISTYPED, ADA.lower()]),
    (JOIN, "handle", ["0", "a._-" * 8], ["", "a" * 33, "-a", "A"]),
    (JOIN, "card", ["a" * 4096], ["a" * 4097]),
    (JOIN, "proof", ["_" * 85 + "w"], ["A" * 85, "A" * 87, "A" * 85 + "B"]),
    (ADD, "key", [], [b64u(bytes(SEALED_BYTES - 1)), b64u(bytes(SEALED_BYTES + 1))]),
    (REKEY, "sealing", [], [ANY_DIGEST]),
    (REKEY, "previous", [b64u(bytes(32 * 36 + 16))], [b64u(bytes(32 * 36 + 17)), "!!"]),
    (UserLock(user=ADA, devices=[ADA]), "devices", [[ADA] * 10], [[], [ADA] * 11, [MISTYPED]]),
    (CREATE, "name", ["a" * 64, "@" + "a" * 65], ["a" * 65, "@" + "a" * 66]),
    (EPOCH, "previous", ["A" * 64], ["A" * 63, "A" * 65]),
    (DELETE, "frame", ["f" * 40], ["f" * 39, "f" * 41, "F" * 40]),
    (TOPIC, "ciphertext", [b64u(bytes(1052))], [b64u(bytes(27)), b64u(bytes(1053)), "!" * 40]),
    (NOTE, "name", ["0.-a" * 16], ["", "a" * 65, ".a", "a_b"]),
    (NOTE, "data", ["A" * 8192], ["A" * 8194, "!!"]),
    (HEADERS, "kind", ["!", "~" * 64], ["", "a" * 65, "a b"]),
    (HEADERS, "content_type", ["a/" + "b" * 253], ["a/" + "b" * 254, "a"]),
    (HEADERS, "headers", [{"a": "b" * 16_384}], [{"a": "b" * 16_385}]),
    (MANIFEST, "size", [0], [-1, 2**53]),
    (MANIFEST, "name", ["X" * 255], ["", "a" * 256, ".", ".."]),
    (MANIFEST, "media_type", ["a/" + "b" * 125], ["a/" + "b" * 126, "a"]),
]


@pytest.mark.parametrize(
    ("model", "field", "valid", "invalid"), VALUES, ids=[f"{type(row[0]).__name__}.{row[1]}" for row in VALUES]
)
def test_field_bounds(model: StrictModel, field: str, valid: list[object], invalid: list[object]) -> None:
    fields = model.model_dump()
    for value in valid:
        assert getattr(model.model_validate(fields | {field: value}), field) == value
    for value in invalid:
        with pytest.raises(ValidationError, match=field):
            model.model_validate(fields | {field: value})


def test_body_is_immutable() -> None:
    with pytest.raises(ValidationError, match="frozen"):
        EPOCH.number = 2  # type: ignore[misc]


def test_blob_key_is_not_in_repr() -> None:
    assert MANIFEST.key not in repr(MANIFEST)


def test_constants_that_other_implementations_share() -> None:
    assert (MAX_ROOM_MEMBERS, MAX_MANIFEST_BYTES, MAX_PART_BYTES, QUEUE_EVENT) == (500, 4096, 8 * 2**20, "queue")

"""Forge tokens, cards, records and frames that have a valid signature but invalid contents.

Also used to generate the test vectors, so `by` means a user's first device unless a header names their second.
"""

import struct
from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from tests.support.builders import device, first_identity, identity, user
from unibus.crypto import nkeys, sealing
from unibus.crypto.encoding import b64u, dump_json, load_json, transcript, unb64u
from unibus.crypto.frames import FrameContent
from unibus.crypto.identity import CARD_TYP
from unibus.crypto.roomkey import EpochRef
from unibus.model.records import TYP


class _Removed:
    def __repr__(self) -> str:
        return "removed"


REMOVED: Any = _Removed()
FRAME_HEADER = struct.Struct(">BI32s16sQ")


def header(typ: str = TYP, by: str = "ada", **changes: object) -> Mapping[str, object]:
    """Return a valid protected header with `changes` applied."""
    return {"alg": "EdDSA", "kid": user(by), "typ": typ} | changes


def token(head: object, payload: object, *, by: str = "ada") -> bytes:
    """Sign a compact JWS. Bytes are used verbatim; other values are encoded as JSON."""
    parts = (part if isinstance(part, bytes) else dump_json(part) for part in (head, payload))
    signing_input = ".".join(map(b64u, parts)).encode()
    signer = identity(by) if isinstance(head, dict) and head.get("kid") == device(by).nkey else first_identity(by)
    return signing_input + b"." + b64u(signer.signing.sign(signing_input)).encode()


def payload_of(raw: bytes) -> dict[str, Any]:
    """Decode a token's payload without verifying it."""
    value = load_json(unb64u(raw.split(b".")[1]))
    assert isinstance(value, dict)
    return value


def alter_record(raw: bytes, path: str, value: object) -> bytes:
    """Set the field at a dotted `path`, or delete it if `value` is `REMOVED`, and re-sign the record as ada."""
    payload = payload_of(raw)
    *parents, last = path.split(".")
    container = payload
    for parent in parents:
        container = container[parent]
    if value is REMOVED:
        del container[last]
    else:
        container[last] = value
    by_second = device("ada").nkey.encode() in unb64u(raw.split(b".")[0])
    return token(header(kid=device("ada").nkey) if by_second else header(), payload)


def pad_record(raw: bytes, size: int) -> bytes:
    """Pad a record with whitespace to exactly `size` bytes, and sign it again with ada's first device."""
    payload = dump_json(payload_of(raw))
    # Base64url cannot have every length, so the header's is varied too.
    for head in (dump_json(header()), dump_json(header()) + b" "):
        length = (size - len(token(head, b""))) * 3 // 4
        if len(padded := token(head, payload.ljust(length))) == size:
            return padded
    raise AssertionError(f"the record has more than {size} bytes")


def card(by: str = "ada", typ: str = CARD_TYP, **changes: object) -> str:
    """Return ada's card with `changes` applied, signed by `by`."""
    ada = first_identity("ada")
    payload = {"sealing": sealing_field(ada.sealing.public), "user": user("ada"), "v": 1}
    return token(header(typ, by), payload | changes, by=by).decode()


def sealing_field(public: bytes, **changes: object) -> dict[str, object]:
    """Return a card's `sealing` field."""
    return {"key": b64u(public), "suite": sealing.SUITE} | changes


def frame_plaintext(content: FrameContent, count: int, lengths: Sequence[int], data: bytes) -> bytes:
    """Encode a frame's plaintext without checking that count, lengths and data agree."""
    room, directory = content.room_head, content.directory_head
    heads = (room.sequence, room.digest, directory.sequence, directory.digest)
    return (
        struct.pack(">QI32sI32sI", content.sent_at, *heads, count) + struct.pack(f">{len(lengths)}I", *lengths) + data
    )


def frame(
    plaintext: bytes,
    room_key: bytes,
    epoch: EpochRef,
    session: bytes,
    *,
    by: str = "ada",
    version: int = 1,
    counter: int = 0,
) -> bytes:
    """Seal arbitrary plaintext as a frame, following the specification independently of `seal_frame`."""
    signer = first_identity(by)
    head = FRAME_HEADER.pack(version, epoch.number, nkeys.decode_public(signer.device.nkey), session, counter)
    associated_data = transcript("unibus frame v1", epoch.bus, epoch.room, head)
    info = transcript("unibus frame key v1", epoch.bus, epoch.room, epoch.number, signer.device.nkey)
    cipher = AESGCM(HKDF(SHA256(), 32, session, info).derive(room_key))
    ciphertext = cipher.encrypt(counter.to_bytes(12, "big"), plaintext, associated_data)
    return (
        head
        + ciphertext
        + signer.signing.sign(transcript("unibus frame signature v1", sha256(associated_data + ciphertext).digest()))
    )

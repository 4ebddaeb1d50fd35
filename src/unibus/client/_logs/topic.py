"""Reads and sets a room's topic, which its log holds encrypted under a room key."""

import logging
import secrets
import unicodedata

from unibus.client._logs.keyring import Keyring
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.roomkey import NONCE_BYTES, decrypt_topic, encrypt_topic
from unibus.errors import InvalidInputError, NotFoundError
from unibus.model.bodies import RoomTopic
from unibus.model.room.state import RoomState

MAX_TOPIC_LENGTH = 256
_JOINERS = "\u200c\u200d"  # needed by emoji and by some scripts
log = logging.getLogger("unibus.client")


def sanitize_topic(text: str) -> str:
    """Cut `text` to the maximum length, and replace characters that could control a terminal or reorder a line."""
    unprintable = {"Cc", "Cf", "Cs", "Zl", "Zp"}
    return "".join(
        "\ufffd" if unicodedata.category(char) in unprintable and char not in _JOINERS else char
        for char in text[:MAX_TOPIC_LENGTH]
    )


def check_topic(text: object) -> None:
    """Raise `InvalidInputError` unless readers would show `text` unchanged."""
    if not isinstance(text, str) or sanitize_topic(text) != text:
        raise InvalidInputError(
            f"invalid topic {text!r:.60}: use one line of at most {MAX_TOPIC_LENGTH} printable characters"
        )


def build_topic(room: RoomState, key: bytes, text: str) -> RoomTopic:
    """Encrypt `text` under `key`, the room's current key."""
    number = room.epoch.number
    data = encrypt_topic(key, room.epoch_ref(number), text, secrets.token_bytes(NONCE_BYTES))
    return RoomTopic(key_epoch=number, ciphertext=b64u(data))


async def read_topic(room: RoomState, keyring: Keyring) -> str:
    """Return the topic, or "" if there is none, it is invalid, or its key is from before this identity joined."""
    if (body := room.encrypted_topic) is None:
        return ""
    try:
        key = await keyring.get_key(room, body.key_epoch)
        text = decrypt_topic(key, room.epoch_ref(body.key_epoch), unb64u(body.ciphertext))
    except NotFoundError:
        return ""
    except InvalidInputError:
        text = None
    if text is None:
        log.warning("cannot decrypt the topic of room %r: an owner must set it again", room.name)
    return sanitize_topic(text or "")

"""Message headers, which are encrypted and signed together with the payload.

A message with headers is a two-byte big-endian length, that many bytes of JSON, and the payload.
"""

import json
from collections.abc import Iterable, Iterator
from typing import Annotated, Self

from pydantic import ConfigDict, Field, ValidationError

from unibus._errors import FrameInvalidError
from unibus.crypto.encoding import dump_json, load_signed_json
from unibus.crypto.frames import MessageWithHeaders
from unibus.errors import InvalidInputError, TooLargeError
from unibus.model.blobs import BlobName
from unibus.model.bodies import Digest, StrictModel
from unibus.model.numbering import MAX_NUMBER

MAX_HEADER_BYTES = 16 * 1024
MAX_SOURCE_CHARS = 64
MESSAGE_ID = r"^[0-9a-f]{40}-(0|[1-9][0-9]{0,5})$"
"""A frame's id and the message's offset in it."""
HEADER_NAME = r"^[\x21-\x7e]{1,64}$"
QUEUE_EVENT = "queue"
"""The `kind` of a queue group's events."""
_BYTES_PER_VALUE = 60
_Number = Annotated[int, Field(ge=0, le=MAX_NUMBER)]
_Name = Annotated[str, Field(pattern=HEADER_NAME)]
_Value = Annotated[str, Field(max_length=MAX_HEADER_BYTES)]  # a constraint also makes pydantic reject lone surrogates


class Attachment(StrictModel):
    """A message's reference to a file in the same room. Download it with `Room.get_blob(attachment, path)`.

    Attributes:
        id: The blob id.
        name: The file name, according to the message's sender. It never contains a path.
        size: The size in bytes, according to the message's sender.
    """

    model_config = ConfigDict(extra="ignore")

    id: Digest
    name: BlobName
    size: _Number


class HeaderBlock(StrictModel):
    """The headers of one message. Unknown fields are ignored, so that later versions can add some.

    A message with a `kind` is not an ordinary one, and is skipped by every reader that does not know that kind.
    """

    model_config = ConfigDict(extra="ignore")

    kind: _Name | None = None
    content_type: Annotated[str, Field(max_length=255, pattern=r"^[\x21-\x7e]+/[\x20-\x7e]+$")] | None = None
    reply_to: Annotated[str, Field(pattern=MESSAGE_ID)] | None = None
    reply_hint: _Number | None = None
    attachment: Attachment | None = None
    bot_depth: _Number | None = None
    bot_chain: _Name | None = None
    idempotency_key: _Name | None = None
    queue: _Name | None = None
    headers: dict[_Name, _Value] | None = None
    # Older clients ignore the following fields, so no value in them may make a frame invalid. The code that reads each
    # field validates it.
    source: object = None
    question: object = None
    long_question: object = None
    closing: object = None
    status: object = None
    started_at: object = None
    saved_at: object = None
    parts: object = None
    expect: object = None
    to_queue: object = None
    due: object = None
    searched: object = None


class TextWithMembers(str):
    """A text payload with extra fields for its message's `HeaderBlock`, such as `question`."""

    members: dict[str, object]

    def __new__(cls, text: str, **members: object) -> Self:
        """Attach `members` to `text`."""
        self = super().__new__(cls, text)
        self.members = members
        return self


def is_valid_source(name: object) -> bool:
    """Return whether `name` can be shown as a message's source."""
    return isinstance(name, str) and 0 < len(name) <= MAX_SOURCE_CHARS and name.isprintable()


def add_headers(fields: dict[str, object], payload: bytes) -> MessageWithHeaders:
    """Validate the fields of a `HeaderBlock` and put them before `payload`.

    Raises:
        InvalidInputError: A field is invalid.
        TooLargeError: The headers exceed `MAX_HEADER_BYTES`.
    """
    try:
        block = dump_json(HeaderBlock.model_validate(fields).model_dump(exclude_none=True))
    except ValidationError as error:
        problem = error.errors()[0]
        raise InvalidInputError(f"invalid {problem['loc'][0]} {problem['input']!r:.80}: {problem['msg']}") from error
    if len(block) > MAX_HEADER_BYTES:
        raise TooLargeError(f"headers are at most {MAX_HEADER_BYTES} bytes, got {len(block)}; move data to the payload")
    return MessageWithHeaders(len(block).to_bytes(2) + block + payload)


def has_kind(message: MessageWithHeaders) -> bool:
    """Return whether an outgoing message has a `kind`. For speed, the headers are not validated."""
    block = message[2 : 2 + int.from_bytes(message[:2])]
    return b'"kind"' in block and json.loads(block).get("kind") is not None


def split_headers(message: bytes) -> tuple[HeaderBlock | None, bytes]:
    """Return the headers, if any, and the payload of a message from a decrypted frame.

    Raises:
        FrameInvalidError: The headers are malformed.
    """
    if not isinstance(message, MessageWithHeaders):
        return None, message
    size = int.from_bytes(message[:2])
    if size > min(MAX_HEADER_BYTES, len(message) - 2):
        raise FrameInvalidError(f"invalid length of message headers: {size} bytes")
    try:
        return HeaderBlock.model_validate(load_signed_json(message[2 : 2 + size])), message[2 + size :]
    except (ValidationError, InvalidInputError) as error:
        raise FrameInvalidError("a message has malformed headers") from error


def split_frame_headers(messages: Iterable[bytes]) -> Iterator[tuple[HeaderBlock | None, bytes, int]]:
    """Yield each message's headers, its payload, and roughly how much memory the headers need.

    Messages that were sent in bulk often have the same headers, such as a content type. They share one parsed block.

    Raises:
        FrameInvalidError: A message's headers are malformed.
    """
    prefix = b""  # the length and the text of the last block
    block = None
    size = 0
    for message in messages:
        if not isinstance(message, MessageWithHeaders):
            yield None, message, 0
        elif prefix and message.startswith(prefix):
            yield block, message[len(prefix) :], size
        else:
            block, payload = split_headers(message)
            prefix = message[: len(message) - len(payload)]
            size = _estimate_parsed_size(prefix[2:])
            yield block, payload, size


def _estimate_parsed_size(block: bytes) -> int:
    """Many short values take 40 times their length."""
    return len(block) + _BYTES_PER_VALUE * (len(block) - len(block.translate(None, b",[{")))

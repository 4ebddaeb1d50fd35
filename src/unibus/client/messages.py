"""Values that the library returns: messages, positions and reports of rejected frames."""

import logging
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, NamedTuple, Protocol, TypedDict, Unpack

from pydantic import BaseModel

from unibus.client._checkpoint import NO_CHECKPOINT, Checkpoint
from unibus.crypto.encoding import dump_json, load_json
from unibus.crypto.frames import MessageWithHeaders
from unibus.errors import FrameMissingError, HistoryUnreadableError, InvalidInputError, UnibusError
from unibus.model.headers import Attachment, HeaderBlock, add_headers, split_headers
from unibus.model.numbering import MAX_NUMBER

Payload = str | bytes | dict[str, Any] | list[Any] | BaseModel
"""What `Room.send` accepts. Text is sent as UTF-8; a dict, a list or a pydantic model as JSON."""

log = logging.getLogger("unibus.client")


class Position(NamedTuple):
    """A sortable position in a room's history. Save it with `str` and restore it with `parse_position`.

    Attributes:
        sequence: The frame's stream sequence.
        offset: The message's index within the frame.
    """

    sequence: int
    offset: int

    def __str__(self) -> str:
        return f"{self.sequence}.{self.offset}"


START = Position(0, 0)
_NUMBER = re.compile(r"[0-9]{1,16}")


class Bookmark(NamedTuple):
    """Where a reader resumes: after `position`, unless the server has lost the frame of `checkpoint`."""

    position: Position
    checkpoint: Checkpoint = NO_CHECKPOINT


def parse_position(text: str) -> Position:
    """Parse the string form of a position.

    Args:
        text: A position such as "17.0".

    Returns:
        The position.

    Raises:
        InvalidInputError: `text` is not a valid position.
    """
    if not isinstance(text, str):  # a JSON round trip turns a Position into a list
        raise InvalidInputError(f"invalid position {text!r}: expected a string such as 17.0")
    sequence, _, offset = text.strip().partition(".")
    if _NUMBER.fullmatch(sequence) and _NUMBER.fullmatch(offset) and int(sequence) <= MAX_NUMBER:
        return Position(int(sequence), int(offset))
    raise InvalidInputError(f"invalid position {text!r}: expected a value such as 17.0 (or read from start or now)")


def to_bytes(data: str | bytes) -> bytes:
    """Validate a payload and convert it to bytes, encoding text as UTF-8."""
    if isinstance(data, str):
        try:
            return data.encode()
        except UnicodeEncodeError as error:  # a lone surrogate, which JSON can contain
            raise InvalidInputError(
                f"cannot encode the text as utf-8: {error.reason} at index {error.start}"
            ) from error
    if not isinstance(data, bytes | bytearray | memoryview):
        raise InvalidInputError(
            f"data must be text or bytes, not {type(data).__name__}; serialize it first, for example as JSON"
        )
    return bytes(data)


class Attachable(Protocol):
    """A `Blob`, or the `Attachment` of another message in the same room."""

    @property
    def id(self) -> str:
        """The blob id."""

    @property
    def name(self) -> str:
        """The file name."""

    @property
    def size(self) -> int:
        """The size in bytes."""


class SendOptions(TypedDict, total=False):
    """The optional headers of a message; see `Room.send`."""

    content_type: str | None
    reply_to: Position | str | None
    attachment: Attachable | None
    headers: Mapping[str, str] | None


def to_position(value: Position | str) -> Position:
    """Return `value`, parsed if it is a string."""
    return value if isinstance(value, Position) else parse_position(value)


def encode_message(
    data: Payload,
    *,
    content_type: str | None = None,
    reply_to: Position | str | None = None,
    attachment: Attachable | None = None,
    headers: Mapping[str, str] | None = None,
) -> bytes:
    """Serialize the arguments of `Room.send`."""
    if isinstance(data, dict | list | BaseModel):
        try:
            data = data.model_dump_json(by_alias=True) if isinstance(data, BaseModel) else dump_json(data)
        except (TypeError, ValueError, RecursionError) as error:
            raise InvalidInputError(f"cannot serialize the message as JSON: {error}") from error
        content_type = content_type or "application/json"
    fields: dict[str, object] = {
        "content_type": content_type or None,
        "reply_to": None if reply_to is None else list(to_position(reply_to)),
        "attachment": attachment and {"id": attachment.id, "name": attachment.name, "size": attachment.size},
        "headers": dict(headers) if headers else None,
    }
    return add_headers(fields, to_bytes(data)) if any(fields.values()) else to_bytes(data)


SendFunction = Callable[..., Awaitable[Position]]


@dataclass(slots=True, unsafe_hash=True)  # a frozen dataclass takes several times as long to create
class Message:
    """A decrypted and verified message, as returned by `Room.messages` and `Room.history`.

    Attributes:
        room: The room id.
        sender: The sender's public nkey.
        handle: The sender's handle.
        data: The payload.
        sent_at: When it was sent, by the sender's clock.
        position: Its place in the room. To resume after it, pass this or the message itself to `Room.messages`.
    """

    room: str
    sender: str
    handle: str
    data: bytes
    sent_at: datetime
    position: Position
    _block: HeaderBlock | None = field(default=None, repr=False, hash=False)
    _send: SendFunction | None = field(default=None, repr=False, compare=False)
    _checkpoint: Checkpoint = field(default=NO_CHECKPOINT, repr=False, compare=False)

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle and copy a message without its connection."""
        return Message, (self.room, self.sender, self.handle, self.data, self.sent_at, self.position, self._block)

    @property
    def text(self) -> str:
        """The payload decoded as UTF-8, with invalid bytes replaced."""
        return self.data.decode(errors="replace")

    @property
    def content_type(self) -> str | None:
        """The payload's media type, if the sender gave one."""
        return self._block.content_type if self._block else None

    @property
    def reply_to(self) -> Position | None:
        """The position of the message that this one replies to. Positions are assigned by the server, not signed."""
        return Position(*self._block.reply_to) if self._block and self._block.reply_to else None

    @property
    def attachment(self) -> Attachment | None:
        """The attached file, if any."""
        return self._block.attachment if self._block else None

    @property
    def headers(self) -> dict[str, str]:
        """The application's own headers."""
        return dict(self._block.headers or {}) if self._block else {}

    def json(self) -> Any:
        """Parse the payload as JSON, whatever its content type.

        Returns:
            The parsed value.

        Raises:
            InvalidInputError: The payload is not valid JSON.
        """
        try:
            return load_json(self.data)
        except InvalidInputError as error:
            raise InvalidInputError(f"message {self.position} from {self.handle} is not valid JSON") from error

    async def reply(self, data: Payload, **options: Unpack[SendOptions]) -> Position:
        """Send a message to the same room, with `reply_to` set to this message.

        Args:
            data: The payload.
            **options: Further headers. These and the errors are the same as for `Room.send`.

        Returns:
            The reply's position.
        """
        if self._send is None:
            raise InvalidInputError("a copied message has no connection: use room.send(data, reply_to=position)")
        options.setdefault("reply_to", self.position)
        return await self._send(data, **options)


def bookmark_after(message: Message) -> Bookmark:
    """Return the bookmark that resumes after `message`."""
    return Bookmark(message.position, message._checkpoint)  # noqa: SLF001 - same module


def iter_frame_messages(
    room: str,
    sender: str,
    handle: str,
    sent_at: datetime,
    checkpoint: Checkpoint,
    data: Sequence[bytes],
    first_offset: int,
    send: SendFunction | None = None,
) -> Iterable[Message]:
    """Return a frame's messages, lazily if possible, because thousands of live objects slow down garbage collection.

    Raises:
        FrameInvalidError: A message has malformed headers.
    """
    sequence = checkpoint.sequence
    if MessageWithHeaders in map(type, data):
        return [
            Message(room, sender, handle, payload, sent_at, Position(sequence, offset), block, send, checkpoint)
            for offset, (block, payload) in enumerate(map(split_headers, data))
        ][first_offset:]
    return (
        Message(room, sender, handle, data[offset], sent_at, Position(sequence, offset), None, send, checkpoint)
        for offset in range(first_offset, len(data))
    )


def from_unix_ms(value: int) -> datetime:
    """Convert an untrusted timestamp. Values out of range become the Unix epoch."""
    try:
        return datetime.fromtimestamp(value / 1000, UTC)
    except (OverflowError, ValueError, OSError):
        return datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, slots=True)
class RejectedFrame:
    """A report of a rejected or missing frame, passed to `on_rejected` callbacks.

    Attributes:
        room: The room id.
        sequence: The frame's stream sequence, or 0 for a signal, blob or key. With `FrameMissingError` this is the
            frame after the gap, which is not itself rejected.
        sender: The claimed sender's public nkey, if known.
        error: The reason.
    """

    room: str
    sequence: int
    sender: str | None
    error: UnibusError

    @property
    def summary(self) -> str:
        """A short description of what happened to which frame."""
        if isinstance(self.error, FrameMissingError):
            return f"frames are missing before frame {self.sequence}"
        if isinstance(self.error, HistoryUnreadableError) and self.sequence:
            return f"skipped unreadable history starting at frame {self.sequence}"
        return f"rejected frame {self.sequence}" if self.sequence else "rejected a signal, blob or key"


def log_rejection(rejection: RejectedFrame) -> None:
    """Log a rejected frame as a warning. Used when the application passes no callback."""
    log.warning(
        "%s of room %s from %s: %s (%s)",
        rejection.summary,
        rejection.room,
        rejection.sender,
        rejection.error.message,
        rejection.error.code,
    )

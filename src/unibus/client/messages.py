"""Values that the library returns: messages, positions and reports of rejected frames."""

import logging
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple

from unibus.errors import FrameMissingError, HistoryUnreadableError, InvalidInputError, UnibusError
from unibus.model.numbering import MAX_NUMBER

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


class Message(NamedTuple):
    """A decrypted and verified message, as yielded by `Room.messages`.

    Attributes:
        room: The room id.
        sender: The sender's public nkey.
        handle: The sender's handle.
        data: The payload.
        sent_at: When it was sent, by the sender's clock.
        position: Pass this to `Room.messages` to resume after this message.
    """

    room: str
    sender: str
    handle: str
    data: bytes
    sent_at: datetime
    position: Position

    @property
    def text(self) -> str:
        """The payload decoded as UTF-8, with invalid bytes replaced."""
        return self.data.decode(errors="replace")


def iter_frame_messages(
    room: str, sender: str, handle: str, sent_at: datetime, sequence: int, data: Sequence[bytes], first_offset: int
) -> Iterator[Message]:
    """Yield a frame's messages lazily, because thousands of live objects slow down garbage collection."""
    for offset in range(first_offset, len(data)):
        yield Message(room, sender, handle, data[offset], sent_at, Position(sequence, offset))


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

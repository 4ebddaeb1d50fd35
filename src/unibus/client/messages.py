"""The values that applications get: messages, positions, and reports of refused frames."""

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
    """A place in a room's history: the bus's number of the frame, and the message's offset in it. Sortable.

    Reading `since` a position gives what comes after it.
    """

    sequence: int
    offset: int

    def __str__(self) -> str:
        return f"{self.sequence}.{self.offset}"


START = Position(0, 0)
_NUMBER = re.compile(r"[0-9]{1,16}")


def parse_position(text: str) -> Position:
    """The position behind its text, such as `17.0`. Raises InvalidInputError."""
    if not isinstance(text, str):  # a position that was made JSON comes back as a list
        raise InvalidInputError(f"a position looks like 17.0 and is text, not {text!r}")
    sequence, _, offset = text.strip().partition(".")
    if _NUMBER.fullmatch(sequence) and _NUMBER.fullmatch(offset) and int(sequence) <= MAX_NUMBER:
        return Position(int(sequence), int(offset))
    raise InvalidInputError(f"a position looks like 17.0, not {text!r}; reading can also begin at start, or now")


def to_bytes(data: str | bytes) -> bytes:
    """What is sent of `data`. Raises InvalidInputError for anything but text and bytes."""
    if isinstance(data, str):
        try:
            return data.encode()
        except UnicodeEncodeError as error:  # half a character, as it comes out of others' JSON
            raise InvalidInputError(f"this text has no form in utf-8: {error.reason} at {error.start}") from error
    if not isinstance(data, bytes | bytearray | memoryview):
        raise InvalidInputError(f"text or bytes can be sent, not {type(data).__name__}: make it JSON, say")
    return bytes(data)


class Message(NamedTuple):
    """One verified message: `sender` is a member's public nkey, `handle` their name, `data` what they sent."""

    room: str
    sender: str
    handle: str
    data: bytes
    sent_at: datetime
    position: Position

    @property
    def text(self) -> str:
        """`data` as UTF-8 text; what is not UTF-8 is replaced."""
        return self.data.decode(errors="replace")


def messages_of_frame(
    room: str, sender: str, handle: str, sent_at: datetime, sequence: int, data: Sequence[bytes], first: int
) -> Iterator[Message]:
    """The messages of the frame with the number `sequence`, from the offset `first` on.

    Each is made when it is asked for: thousands alive at once cost more in garbage collection than in making.
    """
    for offset in range(first, len(data)):
        yield Message(room, sender, handle, data[offset], sent_at, Position(sequence, offset))


def from_unix_ms(value: int) -> datetime:
    """A sender's clock as a time; what no calendar can show becomes the epoch's beginning."""
    try:
        return datetime.fromtimestamp(value / 1000, UTC)
    except (OverflowError, ValueError, OSError):
        return datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, slots=True)
class RejectedFrame:
    """A frame that was not accepted: where it stood in the room's stream, who it says sent it, and why.

    `sequence` is 0 for a signal or a blob, which stand nowhere in it. With FrameMissingError it is the frame before which
    others are missing, and that one is not refused.
    """

    room: str
    sequence: int
    sender: str | None
    error: UnibusError

    @property
    def what(self) -> str:
        """What is amiss with which frame, in a few words."""
        if isinstance(self.error, FrameMissingError):
            return f"something is missing before frame {self.sequence}"
        if isinstance(self.error, HistoryUnreadableError) and self.sequence:
            return f"skipped unreadable history starting at frame {self.sequence}"
        return f"refused frame {self.sequence}" if self.sequence else "refused what is no stored frame"


def log_refusal(refusal: RejectedFrame) -> None:
    """Log a rejected frame as a warning. Used when the application passes no callback."""
    log.warning(
        "%s of room %s from %s: %s (%s)",
        refusal.what,
        refusal.room,
        refusal.sender,
        refusal.error.message,
        refusal.error.code,
    )

"""The format of signals, and their size and age limits.

A signal is a frame that is never stored. A broadcast has one part, the payload. A direct signal has three: its kind (on
the wire `question`, `answer` or `declined`), the request's random id, and the payload.
"""

from datetime import datetime
from typing import Any, NamedTuple

from unibus._errors import FrameInvalidError, SignalStaleError
from unibus.client._payloads import parse_payload
from unibus.crypto.frames import FRAME_OVERHEAD, MESSAGE_OVERHEAD, FrameContent
from unibus.errors import TooLargeError
from unibus.model.subjects import ALL

MAX_SIGNAL_BYTES = 65_536
"""Maximum payload of a signal, request or reply."""
MAX_SIGNAL_AGE = 30
"""Seconds by which a signal's timestamp may differ from the receiver's clock, in either direction."""
ID_BYTES = 16
REQUEST = b"question"
REPLY = b"answer"
DECLINED = b"declined"
# Larger frames are dropped without being queued or decrypted.
MAX_SIGNAL_FRAME_BYTES = FRAME_OVERHEAD + 3 * MESSAGE_OVERHEAD + len(REQUEST) + ID_BYTES + MAX_SIGNAL_BYTES


class Signal(NamedTuple):
    """A verified signal from another member, as yielded by `Room.signals`.

    Attributes:
        room_id: The room id.
        sender_id: The sender's user id.
        handle: The sender's handle.
        data: The payload.
        sent_at: When the signal was sent, by the sender's clock.
    """

    room_id: str
    sender_id: str
    handle: str
    data: bytes
    sent_at: datetime

    @property
    def text(self) -> str:
        """The payload decoded as UTF-8, with invalid bytes replaced."""
        return self.data.decode(errors="replace")

    def json(self) -> Any:
        """Parse the payload as JSON.

        Returns:
            The parsed value.

        Raises:
            InvalidInputError: The payload is not valid JSON, or is nested more than 256 levels deep.
        """
        return parse_payload(self.data, f"the signal from {self.handle}")


class DirectSignal(NamedTuple):
    """A signal to one member. `kind` is `REQUEST`, `REPLY`, `DECLINED`, or one that a later version has added."""

    kind: bytes
    id: bytes
    data: bytes


def check_size(data: bytes) -> bytes:
    """Check that `data` fits in a signal, and return it."""
    if len(data) > MAX_SIGNAL_BYTES:
        raise TooLargeError(
            f"a signal is at most {MAX_SIGNAL_BYTES} bytes, got {len(data)}; send a message or a blob instead"
        )
    return data


def check_fresh(content: FrameContent, now: float, handle: str) -> None:
    """Check that a signal's timestamp is within `MAX_SIGNAL_AGE` of `now` (Unix seconds)."""
    age = now - content.sent_at / 1000
    if abs(age) > MAX_SIGNAL_AGE:
        if age < 0:
            raise SignalStaleError(f"a signal from {handle} is dated {-age:.0f} s in the future: a clock is wrong")
        causes = "it was delayed, a clock is wrong, or this process was too busy to read it"
        raise SignalStaleError(f"a signal from {handle} was sent {age:.0f} s ago: {causes}")


def read_signal(content: FrameContent) -> bytes:
    """Validate a broadcast signal and return its payload."""
    match content.messages:
        case (data,) if len(data) <= MAX_SIGNAL_BYTES:
            return data
        case _:
            raise FrameInvalidError(f"invalid signal: expected one part of at most {MAX_SIGNAL_BYTES} bytes")


def read_direct_signal(content: FrameContent) -> DirectSignal:
    """Validate and parse a direct signal."""
    match content.messages:
        case (kind, request_id, data) if len(request_id) == ID_BYTES and len(data) <= MAX_SIGNAL_BYTES:
            return DirectSignal(kind, request_id, data)
        case _:
            raise FrameInvalidError("invalid direct signal: expected a request or a reply")


def parse_recipient(subject: str) -> str:
    """Return the recipient in `subject`: `all` or a user. The caller must validate the rest of the subject."""
    return subject.rpartition(".")[2]


def check_recipient(recipient: str, user: str) -> None:
    """Check that a signal is addressed to `user` or to all members."""
    if recipient not in {ALL, user}:
        raise FrameInvalidError("the signal is addressed to another member")

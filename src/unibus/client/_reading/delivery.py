"""State machine for a delivery, which is fed by a JetStream push consumer (headers as in ADR-8).

The consumer pushes a room's frames in stream order, without acknowledgements, along with heartbeats and flow control
requests. A flow control request is replied to once everything before it is processed. After a gap in the consumer
sequence or missed heartbeats, the delivery must be reopened from the last processed frame.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from unibus.model.numbering import NO_JUMPS, Numbering

HEARTBEAT = 2.0  # seconds; must match the daemon's consumer configuration
SILENCE = 2.5 * HEARTBEAT
_ACK = re.compile(r"\$JS\.ACK\.[^.]+\.[^.]+\.[0-9]+\.([0-9]{1,20})\.([0-9]{1,20})\.[0-9]+\.([0-9]{1,20})")
_NUMBER = re.compile(r"[0-9]{1,20}")


@dataclass(frozen=True, slots=True)
class Frame:
    """A frame to process. `pending` is the number of later frames that were stored when it was sent."""

    sequence: int
    subject: str
    data: bytes
    pending: int


@dataclass(frozen=True, slots=True)
class Reply:
    """An instruction to publish an empty message to `subject` once all earlier frames are processed."""

    subject: str


@dataclass(frozen=True, slots=True)
class Reopen:
    """An instruction to open a new delivery, because messages were lost."""


@dataclass(frozen=True, slots=True)
class Idle:
    """The serving node has delivered everything that it has, up to `sequence`."""

    upto: int


Step = Frame | Reply | Reopen | Idle | None


class DeliveryState:
    """Tracks a delivery's sequences. `last_sequence` is that of the last frame returned."""

    def __init__(self, after: int, numbering: Numbering = NO_JUMPS) -> None:
        self.numbering = numbering
        self.last = after
        self._consumed = 0

    def step(self, subject: str, reply: str, headers: Mapping[str, str] | None, data: bytes) -> Step:
        """Return the action for one NATS message, or None to ignore it."""
        found = _ACK.fullmatch(reply)
        if found is None:
            return self._status(reply, headers) if headers and headers.get("Status") else None
        # A stored message is a frame even if it has status headers, which its publisher controls.
        sequence, consumed = self.numbering.number(int(found[1])), int(found[2])
        if consumed != self._consumed + 1:
            return Reopen()
        self._consumed = consumed
        if sequence <= self.last:
            return None
        self.last = sequence
        return Frame(sequence, subject, data, int(found[3]))

    def _status(self, reply: str, headers: Mapping[str, str]) -> Step:
        if headers["Status"] != "100":
            return Reopen()
        delivered, upto = (_number(headers.get(name, "")) for name in ("Nats-Last-Consumer", "Nats-Last-Stream"))
        if delivered is not None and delivered > self._consumed:
            return Reopen()
        if subject := reply or headers.get("Nats-Consumer-Stalled", ""):
            return Reply(subject) if subject.startswith("$JS.FC.") else None
        return Idle(self.numbering.end(upto or 0)) if delivered == self._consumed else None


def _number(text: str) -> int | None:
    return int(text) if _NUMBER.fullmatch(text) else None

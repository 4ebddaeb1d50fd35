"""State machine for a delivery: one reader's subscription to a room, fed by a JetStream push consumer.

The consumer pushes a room's frames in stream order, without acknowledgements, along with idle heartbeats and flow
control requests. The reader replies to a flow control request once all earlier frames are processed. After a gap in the
consumer sequence or missed idle heartbeats, the delivery must be reopened from the last processed frame.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from unibus.errors import UpgradeRequiredError
from unibus.model.numbering import CONTINUOUS, MAX_NUMBER, Numbering
from unibus.model.subjects import SLOW_HEARTBEAT_INTERVAL

IDLE_HEARTBEAT_INTERVAL = 2.0  # seconds; must match the node's consumer configuration
IDLE_TIMEOUT = 2.5 * IDLE_HEARTBEAT_INTERVAL
SLOW_IDLE_TIMEOUT = 2.5 * SLOW_HEARTBEAT_INTERVAL
_ACK_SUBJECT = re.compile(
    r"\$JS\.ACK\.(?P<domain_and_account>[^.]+\.[^.]+\.)?[^.]+\.[^.]+\.[0-9]+"
    r"\.(?P<sequence>[0-9]{1,20})\.(?P<consumer_sequence>[0-9]{1,20})\.(?P<time>[0-9]{1,20})\.(?P<pending>[0-9]{1,20})"
    r"(?(domain_and_account)(?:\..+)?)"  # nats-server reserves further tokens in the long form
)
_NUMBER = re.compile(r"[0-9]{1,20}")


@dataclass(frozen=True, slots=True)
class DeliveredFrame:
    """A frame to process.

    `pending` is the number of later frames that were already stored when the consumer pushed this frame. `stored_at`
    is in Unix microseconds.
    """

    sequence: int
    subject: str
    data: bytes
    pending: int
    stored_at: int


@dataclass(frozen=True, slots=True)
class FlowControlReply:
    """An instruction to publish an empty message to `subject` once all earlier frames are processed."""

    subject: str


@dataclass(frozen=True, slots=True)
class Reopen:
    """An instruction to open a new delivery, because messages were lost."""


@dataclass(frozen=True, slots=True)
class Idle:
    """The serving node has delivered everything that it has, up to `sequence`."""

    sequence: int


DeliveryAction = DeliveredFrame | FlowControlReply | Reopen | Idle | None


class DeliveryState:
    """Tracks a delivery's sequences. `last_sequence` is the sequence of the last frame returned."""

    def __init__(self, after: int, numbering: Numbering = CONTINUOUS) -> None:
        self.numbering = numbering
        self.last_sequence = after
        self._consumer_sequence = 0

    def step(self, subject: str, reply: str, headers: Mapping[str, str] | None, data: bytes) -> DeliveryAction:
        """Return the action for one NATS message, or None to ignore it.

        Raises:
            UpgradeRequiredError: The message is a frame in an unknown format.
        """
        metadata = _ACK_SUBJECT.fullmatch(reply)
        if metadata is None:
            if headers and headers.get("Status"):
                return self._handle_status(reply, headers)
            if reply.startswith("$JS.ACK."):  # members cannot choose such a reply subject
                raise UpgradeRequiredError(
                    f"cannot read what nats-server delivers, because the reply subject {reply!r:.200} has an unknown "
                    "format: upgrade unibus, or ask the operator to run a tested version of nats-server"
                )
            return None
        # A stored message is a frame even if it has status headers, which its publisher controls.
        sequence = self.numbering.number(int(metadata["sequence"]))
        consumer_sequence = int(metadata["consumer_sequence"])
        if consumer_sequence != self._consumer_sequence + 1:
            return Reopen()
        self._consumer_sequence = consumer_sequence
        if sequence <= self.last_sequence:
            return None
        self.last_sequence = sequence
        stored_at = min(int(metadata["time"]) // 1000, MAX_NUMBER)
        return DeliveredFrame(sequence, subject, data, int(metadata["pending"]), stored_at)

    def _handle_status(self, reply: str, headers: Mapping[str, str]) -> DeliveryAction:
        if headers["Status"] != "100":
            return Reopen()
        delivered = _parse_number(headers.get("Nats-Last-Consumer", ""))
        sequence = _parse_number(headers.get("Nats-Last-Stream", ""))
        if delivered is not None and delivered > self._consumer_sequence:
            return Reopen()
        if subject := reply or headers.get("Nats-Consumer-Stalled", ""):
            return FlowControlReply(subject) if subject.startswith("$JS.FC.") else None
        return Idle(self.numbering.end(sequence or 0)) if delivered == self._consumer_sequence else None


def _parse_number(text: str) -> int | None:
    return int(text) if _NUMBER.fullmatch(text) else None

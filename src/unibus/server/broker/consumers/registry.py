"""Delivery requests, their consumer configuration, and the registry of open deliveries. No I/O."""

from collections.abc import Iterator
from dataclasses import dataclass

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError, LimitReachedError
from unibus.model import subjects
from unibus.model.names import check_delivery_token, check_room_id

MAX_DELIVERIES_PER_USER = 1000
IDLE_HEARTBEAT_INTERVAL = 2
"""Seconds between a consumer's idle heartbeats, which JetStream sends while it has no frames to deliver."""
INACTIVE_TIMEOUT = 60
"""Seconds without a subscriber after which JetStream deletes a consumer."""
SERVER_ID_KEY = "unibus-server-id"
"""Consumer metadata: the id of the nats-server through which the consumer was created."""
_MAX_REQUEST_BYTES = 512
_NANOSECONDS_PER_SECOND = 1_000_000_000


class Rewind(BaseModel):
    """How far to move a delivery's start back: until it covers this many more frames or bytes of the room."""

    model_config = ConfigDict(extra="forbid", strict=True)

    frames: int = Field(ge=1, lt=2**53)
    bytes: int = Field(ge=1, lt=2**53)


class Checkpoint(BaseModel):
    """The number of a frame that the reader has passed, or 0, and when it was stored (Unix microseconds)."""

    model_config = ConfigDict(extra="forbid", strict=True)

    frame: int = Field(ge=0, lt=2**53)
    stored_at: int = Field(ge=0, lt=2**53)


class _RequestBody(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True)

    room: str
    token: str
    after: int | None = Field(default=None, ge=0, lt=2**53)
    replaces: str | None = None
    time: int | None = Field(default=None, ge=0, lt=2**53)
    rewind: Rewind | None = None
    last: bool = False
    checkpoint: Checkpoint | None = None
    own: bool = False


class _LookupBody(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True)

    last_of: str


@dataclass(frozen=True, slots=True, eq=False)
class Delivery:
    """A reader's subscription to a room. The reader names it with `token`, which is random and secret.

    If `is_own` is set, the delivery has only the frames that `user` has sent.
    """

    user: str
    room: str
    token: str
    is_own: bool = False
    heartbeat: int = IDLE_HEARTBEAT_INTERVAL  # seconds

    @property
    def subject(self) -> str:
        """The subject filter that selects the delivery's frames."""
        return subjects.room_messages(self.room, self.user if self.is_own else "*")


@dataclass(frozen=True, slots=True)
class DeliveryRequest:
    """A reader's request to open a delivery.

    Attributes:
        after: The frame number to start after; None for new frames only.
        replaces: The token of an earlier delivery to close first.
        time: Start at this time, in Unix milliseconds. Overrides `after`.
        rewind: How far to move the start back.
        wants_last: Whether the response should include the number of the room's last frame.
        checkpoint: A frame that the reader has passed. If that frame was lost, the start moves back to its time.
    """

    delivery: Delivery
    after: int | None
    replaces: str | None
    time: int | None
    rewind: Rewind | None
    wants_last: bool
    checkpoint: Checkpoint | None = None


def parse_request(user: str, data: bytes, heartbeat: int) -> DeliveryRequest:
    """Parse a user's delivery request.

    Raises:
        InvalidInputError: The request is too large or malformed.
    """
    if len(data) > _MAX_REQUEST_BYTES:
        raise InvalidInputError(f"delivery request exceeds {_MAX_REQUEST_BYTES} bytes")
    try:
        request = _RequestBody.model_validate(load_json(data))
    except ValidationError as error:
        raise InvalidInputError('invalid delivery request: expected {"room": …, "token": …, "after": …}') from error
    delivery = Delivery(user, check_room_id(request.room), check_delivery_token(request.token), request.own, heartbeat)
    return DeliveryRequest(
        delivery,
        after=request.after,
        replaces=request.replaces,
        time=request.time,
        rewind=request.rewind,
        wants_last=request.last,
        checkpoint=request.checkpoint,
    )


def parse_lookup(data: bytes) -> str | None:
    """Return the token of the delivery whose last frame is requested, or None for any other request."""
    if len(data) > _MAX_REQUEST_BYTES:
        return None
    try:
        return _LookupBody.model_validate_json(data).last_of
    except ValidationError:
        return None


def build_consumer_request(delivery: Delivery, after: int, server_id: str | None = None) -> dict[str, object]:
    """Build the JetStream request for a consumer of the room's frames after the sequence `after`.

    The action "create" never updates an existing consumer, so nobody can take over another user's token. In a cluster,
    `server_id` identifies the nats-server through which the consumer is created.
    """
    return {
        "stream_name": subjects.STREAM,
        "action": "create",
        "config": {
            "name": delivery.token,
            "deliver_subject": subjects.delivery(delivery.user, delivery.token),
            "filter_subject": delivery.subject,
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": after + 1,
            "ack_policy": "none",
            "replay_policy": "instant",
            "flow_control": True,
            "idle_heartbeat": delivery.heartbeat * _NANOSECONDS_PER_SECOND,
            "inactive_threshold": INACTIVE_TIMEOUT * _NANOSECONDS_PER_SECOND,
            "mem_storage": True,
            "num_replicas": 1,
            **({} if server_id is None else {"metadata": {SERVER_ID_KEY: server_id}}),
        },
    }


class ConsumerRegistry:
    """The deliveries that are open or being opened."""

    def __init__(self) -> None:
        self._by_token: dict[str, Delivery] = {}
        self._by_user: dict[str, dict[str, Delivery]] = {}
        self._hosts: dict[str, str] = {}  # by token

    def __len__(self) -> int:
        return len(self._by_token)

    def __iter__(self) -> Iterator[Delivery]:
        return iter(self._by_token.values())

    def __contains__(self, delivery: Delivery) -> bool:
        return self._by_token.get(delivery.token) is delivery

    def add(self, delivery: Delivery) -> None:
        """Register a delivery.

        Raises:
            InvalidInputError: Its token is in use.
            LimitReachedError: Its user has too many deliveries.
        """
        if delivery.token in self._by_token:
            raise InvalidInputError("this token is in use: choose a random one for each delivery")
        user_deliveries = self._by_user.setdefault(delivery.user, {})
        if len(user_deliveries) >= MAX_DELIVERIES_PER_USER:
            raise LimitReachedError(f"limit of {MAX_DELIVERIES_PER_USER} open deliveries per user reached: close some")
        user_deliveries[delivery.token] = self._by_token[delivery.token] = delivery

    def get_owned(self, user: str, token: str) -> Delivery | None:
        """Return a delivery only if it belongs to `user`."""
        return self._by_user.get(user, {}).get(token)

    def remove_owned(self, user: str, token: str) -> Delivery | None:
        """Remove and return a delivery only if it belongs to `user`."""
        return self.remove(token) if self.get_owned(user, token) else None

    def remove(self, token: str) -> Delivery | None:
        """Remove and return the delivery called `token`, if there is one."""
        delivery = self._by_token.pop(token, None)
        self._hosts.pop(token, None)
        if delivery is not None:
            user_deliveries = self._by_user[delivery.user]
            del user_deliveries[token]
            if not user_deliveries:
                del self._by_user[delivery.user]
        return delivery

    def set_host(self, delivery: Delivery, node: str) -> None:
        """Record which node of a cluster runs the consumer of a registered delivery."""
        self._hosts[delivery.token] = node

    def for_host(self, node: str) -> list[Delivery]:
        """Return the deliveries whose consumer runs on `node`, or on a node that is not known yet."""
        return [delivery for delivery in self if self._hosts.get(delivery.token, node) == node]

    def for_user(self, user: str, room: str | None = None) -> list[Delivery]:
        """Return a user's deliveries, or only those of `room`."""
        return [delivery for delivery in self._by_user.get(user, {}).values() if room in (None, delivery.room)]

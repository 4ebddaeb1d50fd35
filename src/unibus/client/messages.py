"""Values that the library returns: messages, positions and reports of rejected frames."""

import logging
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime
from operator import attrgetter
from typing import Any, NamedTuple, Protocol, Self, TypedDict, Unpack, overload

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from unibus._errors import FramesExpiredError, FramesMayBeLostError, HistoryUnreadableError
from unibus._util.times import UNIX_EPOCH
from unibus.client._checkpoint import NO_CHECKPOINT, Checkpoint
from unibus.client._payloads import parse_payload
from unibus.crypto.encoding import dump_json
from unibus.crypto.frames import Envelope, MessageWithHeaders
from unibus.crypto.nkeys import DeviceId
from unibus.errors import FrameMissingError, InvalidInputError, LimitReachedError, TooLargeError, UnibusError
from unibus.model.alerts import Alert, AlertStatus, read_status
from unibus.model.headers import (
    MAX_SOURCE_CHARS,
    MESSAGE_ID,
    QUEUE_EVENT,
    Attachment,
    HeaderBlock,
    TextWithMembers,
    add_headers,
    is_valid_source,
    split_frame_headers,
)
from unibus.model.numbering import MAX_NUMBER
from unibus.model.paging import MAX_CHECK_NAME_CHARS, Part, Parts, check_period, encode_parts, read_period
from unibus.model.questions import Closing, Question
from unibus.model.room.deletions import Deletions

Payload = str | bytes | dict[str, Any] | list[Any] | BaseModel | Alert
"""What `Room.send` accepts: an `Alert`, bytes, text (as UTF-8), or a dict, a list or a pydantic model (as JSON)."""
SignalPayload = str | bytes | dict[str, Any] | list[Any] | BaseModel
"""What signals, requests and their replies accept: any `Payload` but an `Alert`, which needs a message's headers."""

log = logging.getLogger("unibus.client")


class Position(NamedTuple):
    """A sortable position in a room's history. Save it as `str(position)`; methods accept that string too.

    `Position(0, 0)` is before every message.

    Attributes:
        sequence: The frame's number.
        offset: The message's index within the frame.
    """

    sequence: int
    offset: int

    def __str__(self) -> str:
        return f"{self.sequence}.{self.offset}"

    @staticmethod
    def parse(text: str) -> Position:
        """Parse the string form of a position.

        Args:
            text: A position such as "17.0".

        Returns:
            The position.

        Raises:
            InvalidInputError: `text` is not a valid position.
        """
        if not isinstance(text, str):  # a JSON round trip turns a Position into a list
            raise InvalidInputError(f"invalid position {text!r:.200}: expected a string such as 17.0")
        sequence, _, offset = text.strip().partition(".")
        if _NUMBER.fullmatch(sequence) and _NUMBER.fullmatch(offset) and int(sequence) <= MAX_NUMBER:
            return Position(int(sequence), int(offset))
        raise InvalidInputError(
            f"invalid position {text!r:.200}: expected a value such as 17.0 (or read from start or now)"
        )


class Receipt(Position):
    """The position of a message that was just sent, together with its id."""

    _frame_id: str

    def __new__(cls, sequence: int, offset: int, frame_id: str) -> Self:
        """Create a receipt. Applications get one from `Room.send`."""
        self = tuple.__new__(cls, (sequence, offset))
        self._frame_id = frame_id
        return self

    def __getnewargs__(self) -> tuple[int, int, str]:
        return self.sequence, self.offset, self._frame_id

    @property
    def id(self) -> str:
        """The message's id, which its readers see as `Message.id`."""
        return f"{self._frame_id}-{self.offset}"


START = Position(0, 0)
END_OF_FRAME = 2**31
"""An offset after all messages of any frame."""
SUBMITTED_HEADER = "unibus-submitted"
"""Marks a worker's reply to a submitted job, so that a reader who no longer has the job can keep the reply quiet."""
INVALID_DUE = 1
"""Stands for a due time that is out of range. Such a job is due at once, and then fails."""
MAX_DUE = 253_402_000_000_000  # late in the year 9999, in Unix milliseconds
_NUMBER = re.compile(r"[0-9]{1,16}")


class Bookmark(NamedTuple):
    """Where a reader resumes: after `position`, unless the node has lost the frame of `checkpoint`."""

    position: Position
    checkpoint: Checkpoint = NO_CHECKPOINT


def to_bytes(data: SignalPayload) -> bytes:
    """Validate a payload and convert it to bytes: text as UTF-8, and a dict, a list or a model as JSON."""
    if isinstance(data, str):
        try:
            return data.encode()
        except UnicodeEncodeError as error:  # a lone surrogate, which JSON can contain
            raise InvalidInputError(
                f"cannot encode the text as utf-8: {error.reason} at index {error.start}"
            ) from error
    if isinstance(data, dict | list | BaseModel):
        try:
            return _to_json(data)
        except (TypeError, ValueError, RecursionError) as error:
            raise InvalidInputError(f"cannot serialize the payload as JSON: {error}") from error
    if not isinstance(data, bytes | bytearray | memoryview):
        raise InvalidInputError(
            f"data must be text, bytes, a dict, a list or a pydantic model, not {type(data).__name__}"
        )
    return bytes(data)


def content_type_of(data: Payload) -> str | None:
    """Return the media type that a payload has if its sender gives none."""
    if isinstance(data, dict | list | BaseModel):
        return "application/json"
    return data.content_type if isinstance(data, Alert) else None


def _to_json(data: dict[str, Any] | list[Any] | BaseModel) -> bytes:
    if isinstance(data, BaseModel):
        return data.model_dump_json(by_alias=True).encode()
    try:
        return dump_json(data)  # pydantic would change some plain values, such as the key None to "None"
    except TypeError:
        return dump_json(to_jsonable_python(data, by_alias=True))


class Attachable(Protocol):
    """What can be attached: a `Blob`, or the `Attachment` of another message in the same room."""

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
    """The optional headers of a message. Pass them to `Room.send` as keyword arguments.

    Attributes:
        content_type: The payload's media type.
        reply_to: The message to reply to, its receipt or its id.
        attachment: A `Blob` of the same room.
        headers: Your own headers, as a mapping of strings.
        source: If you relay what someone else wrote, a name for the author.
        status: As in an `Alert`.
        started_at: If you retry an alert, the time of your first attempt. This time keeps a delayed resolution from
            closing a later failure. Provisional.
        parts: As in an `Alert`.
        expect: As in an `Alert`.
        bot_depth: If you relay what a bot wrote, the depth to send; see `Message.bot_depth`. Provisional.
    """

    content_type: str | None
    reply_to: Message | Receipt | str | None
    attachment: Attachable | None
    headers: Mapping[str, str] | None
    source: str | None
    status: AlertStatus | None
    started_at: datetime | None
    parts: Sequence[Part]
    expect: int | None
    bot_depth: int | None


def check_option_names(options: SendOptions) -> None:
    """Raise `TypeError` for a keyword argument that is no option of a message. Internal options begin with `_`."""
    for name in sorted(options.keys() - SendOptions.__optional_keys__):
        if name == "idempotency_key":
            raise TypeError(
                "send_nowait() takes no idempotency_key, because it cannot wait to look for the key: use send(). "
                "Concurrent calls of send() are batched too"
            )
        if not name.startswith("_"):
            raise TypeError(f"a message has no option {name!r}: see unibus.SendOptions")


class BotMark(NamedTuple):
    """The headers `bot_depth` and `bot_chain` of a bot's message."""

    depth: int
    chain: str | None


def to_position(value: Position | str) -> Position:
    """Return `value`, parsed if it is a string."""
    return value if isinstance(value, Position) else Position.parse(value)


def encode_message(
    data: Payload,
    bot_mark: BotMark | None = None,
    key: str | None = None,
    to_queue: str | None = None,
    /,
    *,
    content_type: str | None = None,
    reply_to: Message | Receipt | str | None = None,
    attachment: Attachable | None = None,
    headers: Mapping[str, str] | None = None,
    source: str | None = None,
    status: AlertStatus | None = None,
    started_at: datetime | None = None,
    parts: Sequence[Part] = (),
    expect: int | None = None,
    bot_depth: int | None = None,
    _due: int | None = None,
    _searched: int | None = None,
) -> bytes:
    """Serialize the arguments of `Room.send`."""
    if source is not None and not is_valid_source(source):
        raise InvalidInputError(f"invalid source {source!r:.80}: use 1 to {MAX_SOURCE_CHARS} printable characters")
    content_type = content_type or content_type_of(data)
    if isinstance(data, Alert):
        headers = data._encode() | dict(headers or {})  # noqa: SLF001 - not public
        status = status or data.status
        parts = parts or data.parts
        expect = data.expect if expect is None else expect
        data = data.text
    _check_series((headers or {}).get("sequence-id", ""), status, expect)
    if not isinstance(started_at, datetime | None):
        raise InvalidInputError(f"invalid started_at {started_at!r:.40}: expected a datetime")
    fields: dict[str, object] = {
        "content_type": content_type or None,
        **({} if reply_to is None else _reply_fields(reply_to)),
        "attachment": {"id": attachment.id, "name": attachment.name, "size": attachment.size} if attachment else None,
        "idempotency_key": key,
        "headers": dict(headers) if headers else None,
        "source": source,
        "status": status,
        "started_at": int(started_at.timestamp() * 1000) if started_at else None,
        "expect": expect,
        "to_queue": to_queue,
        "searched": _searched,
    }
    if _due is not None:  # the kind hides the job from bots, and from workers that would run it at once
        fields.update(kind=QUEUE_EVENT, due=_due)
    if isinstance(data, TextWithMembers):
        fields.update(data.members)
    fields.update(_bot_fields(bot_mark, bot_depth))
    if parts:
        return _add_headers_with_parts(fields, parts, to_bytes(data))
    return add_headers(fields, to_bytes(data)) if any(fields.values()) else to_bytes(data)


def _check_series(name: str, status: AlertStatus | None, expect: int | None) -> None:
    if status is not None and read_status(status) is None:
        raise InvalidInputError(f"invalid status {status!r:.40}: expected firing or resolved")
    if status == "resolved" and not name:
        raise InvalidInputError("a resolved alert needs the sequence_id of the alert that fired, or it closes nothing")
    if expect is None:
        return
    check_period(expect)
    if read_period(expect, status, name) is None:
        raise InvalidInputError(
            f"expect needs the status resolved, and a sequence_id of at most {MAX_CHECK_NAME_CHARS} characters"
        )


def _add_headers_with_parts(fields: dict[str, object], parts: Sequence[Part], payload: bytes) -> bytes:
    try:
        return add_headers(fields | {"parts": encode_parts(parts)}, payload)
    except TooLargeError:  # drop the digests, so that the alert can still be sent
        return add_headers(fields | {"parts": encode_parts(parts, with_digests=False)}, payload)


def _bot_fields(mark: BotMark | None, depth: int | None) -> dict[str, object]:
    fields: dict[str, object] = {}
    if mark is not None:
        fields["bot_depth"] = mark.depth
        fields["bot_chain"] = mark.chain
    if depth:
        fields["bot_depth"] = depth
    return fields


def _reply_fields(target: object) -> dict[str, object]:
    if isinstance(target, Message):
        return {"reply_to": target.id, "reply_hint": target.position.sequence}
    if isinstance(target, Receipt):
        return {"reply_to": target.id, "reply_hint": target.sequence}
    if isinstance(target, str) and re.fullmatch(MESSAGE_ID, target):
        return {"reply_to": target}
    raise InvalidInputError(
        f"invalid reply_to {target!r:.80}: expected a message, the result of send or a message id, not a position"
    )


class MessageRoom(Protocol):
    """What a message needs from the `Room` that it was read from."""

    async def send(
        self, data: Payload, *, idempotency_key: str | None = None, **options: Unpack[SendOptions]
    ) -> Receipt:
        """Send a message."""

    async def delete_message(self, message: Message, *, whole_frame: bool = False) -> int:
        """Delete a message."""

    def may_read(self, user_id: str) -> bool:
        """Return whether a user is a member."""

    def _is_revoked(self, device: DeviceId) -> bool: ...

    def _is_deleted(self, sender_id: str, message_id: str) -> bool: ...


class FrameInfo(NamedTuple):
    """What the messages of one frame share.

    `size` is the number of messages. `room_head` is the sequence of the sender's head of the room's log.
    """

    id: str = ""
    envelope: Envelope = Envelope(0, DeviceId(""), b"", 0)
    checkpoint: Checkpoint = NO_CHECKPOINT
    size: int = 0
    room_head: int = 0


@dataclass(slots=True, unsafe_hash=True)  # a frozen dataclass takes several times as long to create
class Message:
    """A decrypted and verified message, as returned by `Room.messages` and `Room.history`.

    Attributes:
        room_id: The room id.
        sender_id: The sender's user id.
        handle: The sender's handle.
        data: The payload.
        sent_at: When the message was sent, by the sender's clock.
        position: The message's place in the room, which the node assigns. To resume after the message, pass this
            position or the message itself to `Room.messages`.
    """

    room_id: str
    sender_id: str
    handle: str
    data: bytes
    sent_at: datetime
    position: Position
    _block: HeaderBlock | None = field(default=None, repr=False, hash=False)
    _frame: FrameInfo = field(default=FrameInfo(), repr=False, compare=False)
    _room: MessageRoom | None = field(default=None, repr=False, compare=False)
    _block_size: int = field(default=0, repr=False, compare=False)

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle and copy a message without its connection."""
        public = self.room_id, self.sender_id, self.handle, self.data, self.sent_at, self.position
        return Message, (*public, self._block, self._frame)

    @property
    def id(self) -> str:
        """The message's permanent id. It is derived from signed content, so the node cannot change its meaning."""
        return f"{self._frame.id}-{self.position.offset}"

    @property
    def created_at(self) -> datetime:
        """When the sender wrote the message: `sent_at`, or earlier if the message waited in a spool for over a minute.

        Use this time to show or judge a message's age. Reading from a time and a room's age limit do not use it.
        """
        if self._block is None:
            return self.sent_at
        return _read_earlier_time(self._block.saved_at, self.sent_at) or self.sent_at

    @property
    def text(self) -> str:
        """The payload decoded as UTF-8, with invalid bytes replaced."""
        return self.data.decode(errors="replace")

    @property
    def content_type(self) -> str | None:
        """The payload's media type, if the sender gave one."""
        return self._block.content_type if self._block else None

    @property
    def reply_to(self) -> str | None:
        """The id of the message that this one replies to."""
        return self._block.reply_to if self._block else None

    @property
    def reply_hint(self) -> Position | None:
        """Where the sender saw the message `reply_to`, if known. Check the `id` of whatever is found there."""
        if self._block is None or self._block.reply_to is None or self._block.reply_hint is None:
            return None
        return Position(self._block.reply_hint, int(self._block.reply_to.partition("-")[2]))

    @property
    def attachment(self) -> Attachment | None:
        """The attached file, if any."""
        return self._block.attachment if self._block else None

    @property
    def headers(self) -> dict[str, str]:
        """The application's own headers."""
        return dict(self._block.headers or {}) if self._block else {}

    @property
    def alert(self) -> Alert | None:
        """The alert, or None if the message has no title, priority, tags, link or status.

        A URL that is not valid for an `Alert` reads as empty, and an invalid priority reads as 3. `actions` is always
        empty. If the sender gave no link, `link` is the URL of a view action or of `attach`. Nothing in `text` is
        checked.
        """
        return Alert._decode(self.data, self._block) if self._block else None  # noqa: SLF001 - not public

    @property
    def question(self) -> Question | None:
        """What the message asks, or None if it is not from `Room.ask`. To answer, `reply` with a choice."""
        headers = self._block
        if headers is None or (headers.question is None and headers.long_question is None):
            return None
        return Question._decode(self.text, headers, self.sent_at)  # noqa: SLF001 - not public

    @property
    def source(self) -> str | None:
        """The name for which the sender relayed this message, such as the name of a gateway's token.

        None if the message was not relayed, and empty if the name is invalid.

        Nothing verifies the sender's claim, so show the source beside `handle`.
        """
        name = None if self._block is None else self._block.source
        if name is None:
            return None
        return str(name) if is_valid_source(name) else ""

    @property
    def idempotency_key(self) -> str | None:
        """The key that the sender passed to `Room.send`, if any."""
        return self._block.idempotency_key if self._block else None

    @property
    def device_id(self) -> str:
        """The id of the sender's device that signed this message."""
        return self._frame.envelope.device.nkey

    @property
    def device_revoked(self) -> bool:
        """Whether the signing device has since been revoked, as far as this client knows.

        A revoked device may have been stolen.
        """
        if self._room is None:
            raise InvalidInputError("a copied message has no connection: check device_revoked before copying it")
        return self._room._is_revoked(self._frame.envelope.device)  # noqa: SLF001 - not part of the public API

    @property
    def bot(self) -> bool:
        """Whether the sender marked this as sent by a bot or an AI agent. A program can omit the mark."""
        return self.bot_depth > 0

    @property
    def footprint(self) -> int:
        """The message's approximate bytes in memory: the larger of its payload and its headers. Provisional."""
        return max(len(self.data), self._block_size)

    @property
    def bot_depth(self) -> int:
        """How many bot messages in a row led to this one, including itself. It is 0 without the bot mark."""
        return self._block.bot_depth or 0 if self._block else 0

    @property
    def bot_chain(self) -> str:
        """The id of the bot chain that this message continues, according to its sender, or else the message's id."""
        return (self._block.bot_chain if self._block and self.bot else None) or self.id

    @property
    def deleted(self) -> bool:
        """Whether the message has been deleted since it was read, as far as this client knows."""
        return self._room is not None and self._room._is_deleted(self.sender_id, self.id)  # noqa: SLF001 - not public

    @overload
    def json(self) -> Any: ...
    @overload
    def json[T](self, model: type[T]) -> T: ...
    def json[T](self, model: type[T] | None = None) -> Any:
        """Parse the payload as JSON, whatever its content type.

            order = message.json(Order)

        Args:
            model: A pydantic model, or another type that pydantic can validate. Provisional.

        Returns:
            The parsed value, or an instance of `model`.

        Raises:
            InvalidInputError: The payload is not valid JSON, is nested more than 256 levels deep (200 with a `model`),
                or does not fit `model`. The message names fields, but no values. With a `model`, the error fails a job
                without a retry.
        """
        return parse_payload(self.data, f"message {self.position} from {self.handle}", model)

    async def reply(
        self, data: Payload, *, idempotency_key: str | None = None, **options: Unpack[SendOptions]
    ) -> Receipt:
        """Send a message to the same room, with `reply_to` set to this message.

        Args:
            data: The payload.
            idempotency_key: Stores the reply only once; see `Room.send`.
            **options: Further headers. The options and the errors are the same as for `Room.send`.

        Returns:
            The reply's position and id.
        """
        if self._room is None:
            raise InvalidInputError("a copied message has no connection: use room.send(data, reply_to=message)")
        options.setdefault("reply_to", self)
        return await self._room.send(data, idempotency_key=idempotency_key, **options)

    async def delete(self, *, whole_frame: bool = False) -> int:
        """Delete this message and its attachment for everyone. The errors are the same as for `Room.delete_message`.

        Args:
            whole_frame: Also delete the other messages that were sent in the same frame.

        Returns:
            How many messages of the frame remain. The node erases the ciphertext only when no message remains.
        """
        if self._room is None:
            raise InvalidInputError("a copied message has no connection: use room.delete_message(message)")
        return await self._room.delete_message(self, whole_frame=whole_frame)


message_values = attrgetter(*(item.name for item in fields(Message)))


def copy_message[M: Message](message: Message, cls: type[M], **further: Any) -> M:
    """Return a message as an instance of `cls`, which may have `further` fields."""
    return cls(*message_values(message), **further)


def frame_of(message: Message) -> FrameInfo:
    """Return the frame that `message` came in."""
    return message._frame  # noqa: SLF001 - same module


def has_headers(message: Message) -> bool:
    """Return whether `message` has any header, which is faster than reading each."""
    return message._block is not None  # noqa: SLF001 - same module


def bookmark_after(message: Message) -> Bookmark:
    """Return the bookmark that resumes after `message`."""
    return Bookmark(message.position, frame_of(message).checkpoint)


def durable_bookmark_after(message: Message) -> Bookmark:
    """Return the bookmark that resumes after `message`, and that records whether its frame is finished."""
    frame = frame_of(message)
    sequence, offset = message.position
    return Bookmark(Position(sequence, END_OF_FRAME if offset == frame.size - 1 else offset), frame.checkpoint)


def queue_of(message: Message) -> str | None:
    """Return the name of the queue whose event `message` is, "" for a delayed job, or None otherwise."""
    block = message._block  # noqa: SLF001 - same module
    return block.queue or "" if block and block.kind == QUEUE_EVENT else None


def submitted_to(message: Message) -> str | None:
    """Return the name of the queue that `message` was submitted to, or None for an ordinary message."""
    block = message._block  # noqa: SLF001 - same module
    return block.to_queue if block and isinstance(block.to_queue, str) else None


def due_of(message: Message) -> int:
    """Return when a delayed job is due, in Unix milliseconds, or `INVALID_DUE`. Return 0 for any other message."""
    block = message._block  # noqa: SLF001 - same module
    if block is None or block.due is None or queue_of(message) != "" or submitted_to(message) is None:
        return 0
    return block.due if type(block.due) is int and INVALID_DUE < block.due <= MAX_DUE else INVALID_DUE


def searched_through(message: Message) -> int | None:
    """Return the last frame in which the sender of a job had looked for its idempotency key, if the job says so."""
    block = message._block  # noqa: SLF001 - same module
    if block is None or type(block.searched) is not int or block.searched < 0 or submitted_to(message) is None:
        return None
    return block.searched


def issued_at(message: Message) -> datetime:
    """Return the time from which the age of a job or a command counts."""
    due = due_of(message)
    return max(message.created_at, from_unix_ms(due)) if due else message.created_at


def is_for_queue(message: Message, name: str | None) -> bool:
    """Return whether `message` was submitted to the queue `name`, or to no queue in particular."""
    return submitted_to(message) in {None, name}


def is_from_member(message: Message) -> bool:
    """Return whether a message's sender is still in its room, as far as this client knows."""
    return message._room is None or message._room.may_read(message.sender_id)  # noqa: SLF001 - not public


def status_of(message: Message) -> AlertStatus | None:
    """Return `Alert.status`, without the cost of checking the alert's links."""
    block = message._block  # noqa: SLF001 - same module
    return read_status(block.status) if block else None


def started_at_of(message: Message) -> datetime | None:
    """Return when the sender first tried to send `message`, or None if that time is missing or after `sent_at`."""
    block = message._block  # noqa: SLF001 - same module
    return _read_earlier_time(block.started_at, message.sent_at) if block else None


def _read_earlier_time(value: object, sent_at: datetime) -> datetime | None:
    """Return the time in a header, or None unless it is in Unix milliseconds, and not after `sent_at`."""
    if type(value) is not int or not 0 <= value <= round(sent_at.timestamp() * 1000):
        return None
    return from_unix_ms(value)


def parts_of(message: Message) -> Parts | None:
    """Return the parts of an alert that `message` lists as firing, or None if it has no such list."""
    block = message._block  # noqa: SLF001 - same module
    return Parts.decode(block.parts) if block else None


def period_of(message: Message) -> int | None:
    """Return `Alert.expect`, without the cost of checking the alert's links."""
    block = message._block  # noqa: SLF001 - same module
    if block is None or block.expect is None:
        return None
    return read_period(block.expect, block.status, message.headers.get("sequence-id", ""))


def closing_of(message: Message) -> Closing | None:
    """Return the `closing` header of a reply to a question, or None. The caller must check who sent the reply."""
    block = message._block  # noqa: SLF001 - same module
    return Closing.decode(block.closing) if block else None


StartPosition = Position | Message | datetime | str
"""Where reading begins: "start", "now", a position, a message or a time."""


def parse_start(since: StartPosition) -> Bookmark | datetime | None:
    """Return where a reader begins. None stands for "now"."""
    if since == "now":
        return None
    if isinstance(since, Message):
        return bookmark_after(since)
    if isinstance(since, datetime):
        return since
    try:
        return Bookmark(START if since == "start" else to_position(since))
    except InvalidInputError:
        raise InvalidInputError(
            f'invalid position {since!r:.200}: expected "start", "now", a string such as "17.0", a message, or a '
            'datetime such as datetime.fromisoformat("2027-01-31T09:00Z")'
        ) from None


_NO_DELETIONS = Deletions()


def iter_frame_messages(
    room: str,
    sender: str,
    handle: str,
    sent_at: datetime,
    frame: FrameInfo,
    data: Sequence[bytes],
    first_offset: int,
    source: MessageRoom | None = None,
    deletions: Deletions = _NO_DELETIONS,
    *,
    queue_events: bool = False,
) -> Iterable[Message]:
    """Return a frame's messages, lazily if possible, because thousands of live objects slow down garbage collection.

    `deletions` is checked as each message is yielded, since a slow reader may be far behind.
    Messages with a `kind` are left out, except for the events of queue groups if `queue_events` is set.
    A deleted queue event is still returned until the node erases its frame, because only the erasure confirms the frame
    number in the deletion record.

    Raises:
        FrameInvalidError: A message has malformed headers.
    """
    sequence = frame.checkpoint.sequence
    if MessageWithHeaders in map(type, data):
        kinds = (None, QUEUE_EVENT) if queue_events else (None,)
        messages = [
            Message(room, sender, handle, payload, sent_at, Position(sequence, offset), block, frame, source, size)
            for offset, (block, payload, size) in enumerate(split_frame_headers(data))
            if offset >= first_offset and (block is None or block.kind in kinds)
        ]
        return (
            message
            for message in messages
            if not deletions.count
            or queue_of(message)
            or not deletions.hides_at(sender, frame.id, message.position.offset)
        )
    return (
        Message(room, sender, handle, data[offset], sent_at, Position(sequence, offset), None, frame, source)
        for offset in range(first_offset, len(data))
        if not deletions.count or not deletions.hides_at(sender, frame.id, offset)
    )


def from_unix_ms(value: int) -> datetime:
    """Convert an untrusted timestamp. Values out of range become the Unix epoch."""
    try:
        return datetime.fromtimestamp(value / 1000, UTC)
    except OverflowError, ValueError, OSError:
        return UNIX_EPOCH


@dataclass(frozen=True, slots=True)
class RejectedFrame:
    """A report of a rejected or missing frame, passed to `on_rejected` callbacks.

    Attributes:
        room_id: The room id.
        sequence: The frame's number, or 0 for a signal, blob or key. With `FrameMissingError` this is the
            frame after the gap, which is not itself rejected.
        sender_id: The claimed sender's user id, if known.
        error: The reason.
    """

    room_id: str
    sequence: int
    sender_id: str | None
    error: UnibusError
    # The user on whose NATS subject the frame arrived.
    _publisher: str | None = field(default=None, repr=False, compare=False)
    # For a loss that each read reports again: the losses that the client has logged for this room.
    _logged_losses: set[int] | None = field(default=None, repr=False, compare=False)

    @property
    def summary(self) -> str:
        """A short description of what happened to which frame."""
        if isinstance(self.error, FramesExpiredError | FramesMayBeLostError):
            return f"frames may be missing before frame {self.sequence}"
        if isinstance(self.error, FrameMissingError):
            return f"frames are missing before frame {self.sequence}"
        if isinstance(self.error, LimitReachedError):
            return f"skipped frames up to {self.sequence}"
        if isinstance(self.error, HistoryUnreadableError) and self.sequence:
            return f"skipped unreadable history starting at frame {self.sequence}"
        return f"rejected frame {self.sequence}" if self.sequence else "rejected a signal, blob or key"


def log_rejection(rejection: RejectedFrame) -> None:
    """Log a rejected frame as a warning. Used when the application passes no callback."""
    if (logged_losses := rejection._logged_losses) is not None:  # noqa: SLF001 - this module's own field
        # A node may not know where a loss ends. It then reports the end of the stream, which moves.
        loss = 0 if isinstance(rejection.error, FramesMayBeLostError) else rejection.sequence
        if loss in logged_losses:
            return
        logged_losses.add(loss)
    log.warning(
        "%s of room %s%s: %s (%s)",
        rejection.summary,
        rejection.room_id,
        f" from {rejection.sender_id}" if rejection.sender_id else "",
        rejection.error.message,
        rejection.error.code,
    )


def ignore_expiry(on_rejected: Callable[[RejectedFrame], None] = log_rejection) -> Callable[[RejectedFrame], None]:
    """Wrap a callback for a reader that resumes at a position, but needs only the messages that the room still has."""

    def report(rejection: RejectedFrame) -> None:
        if not isinstance(rejection.error, FramesExpiredError):
            on_rejected(rejection)

    return report

"""Reads each member's latest message.

These frames skip most of their sessions, so they get no checks of order or completeness. They are validated against a
copy of the replay state: if they were recorded, another reader would reject the skipped frames as reordered.
"""

import logging
import time
from collections.abc import Awaitable, Callable, Iterable
from copy import copy, deepcopy

from unibus._errors import FrameInvalidError
from unibus.client._checkpoint import NO_CHECKPOINT
from unibus.client._context import ClientContext
from unibus.client._reading.decryptor import FRAME_ERRORS, FrameDecryptor, check_publisher
from unibus.client._reading.validator import FrameValidator
from unibus.client.messages import (
    FrameInfo,
    Message,
    MessageRoom,
    Position,
    RejectedFrame,
    from_unix_ms,
    iter_frame_messages,
    queue_of,
)
from unibus.crypto.encoding import unb64u
from unibus.crypto.frames import read_envelope
from unibus.errors import InvalidInputError, UnibusError, VerificationError
from unibus.model.api.schemas import LatestFrame
from unibus.model.bodies import MAX_ROOM_MEMBERS
from unibus.model.records import room_log

_MAX_PAGE_MESSAGES = 1000  # in one page of the room's history
_MAX_SEARCHED_MESSAGES = 100_000  # in all pages, or one worker without messages would cost a read of the whole room
_GROWTH = 8
_MAX_PAGES = 2 * MAX_ROOM_MEMBERS  # a page covers at least one member, and members may be added meanwhile

log = logging.getLogger("unibus.client")


class LatestReader:
    """Serves one call of `Room.latest`. Messages are replied to and deleted through `source`."""

    def __init__(
        self,
        context: ClientContext,
        room: str,
        source: MessageRoom,
        read_history: Callable[[int, Position | None], Awaitable[list[Message]]],
        on_rejected: Callable[[RejectedFrame], None],
        on_unknown: Callable[[str], None] | None,
    ) -> None:
        self._api = context.api
        self._replica = context.replica
        self._room = room
        self._source = source
        self._read_history = read_history
        self._on_rejected = on_rejected
        self._on_unknown = on_unknown or self._log_unknown
        replay_state = deepcopy(context.flusher.trust_store.get_replay_state(room))
        self._decryptor = FrameDecryptor(context, room, FrameValidator(replay_state))
        self._checkpoint = NO_CHECKPOINT

    async def read(self) -> dict[str, Message]:
        """Return the messages by handle, in stream order."""
        await self._replica.catch_up(self._room, self._replica.recent)
        frames = await self._fetch_frames()
        received_at = time.monotonic()
        latest = {}
        events: dict[str, Position] = {}
        for frame in sorted(frames, key=lambda frame: frame.number):
            for message in await self._process(frame, received_at):
                if queue_of(message) is None:
                    latest[message.handle] = message
                else:
                    events[message.handle] = message.position
        latest |= await self._search_before({handle: events[handle] for handle in events.keys() - latest.keys()})
        messages = sorted(latest.values(), key=lambda message: message.position)
        return {message.handle: message for message in messages if self._is_member(message.sender_id)}

    async def _search_before(self, events: dict[str, Position]) -> dict[str, Message]:
        """Page back through the room for the last message of each member whose last frame has only a queue's events."""
        messages = {}
        missing = dict(events)
        before = max(missing.values(), default=None)
        limit = 1  # a larger page is filled by reading further back, past any number of events
        searched = 0
        while missing and (page := await self._read_history(limit, before)):
            searched += len(page)
            for message in reversed(page):
                if missing.pop(message.handle, None) is not None:
                    messages[message.handle] = message
            if searched >= _MAX_SEARCHED_MESSAGES:
                for handle in sorted(missing):
                    self._on_unknown(handle)
                break
            before = min(page[0].position, max(missing.values(), default=page[0].position))
            limit = min(limit * _GROWTH, _MAX_PAGE_MESSAGES)
        return messages

    def _log_unknown(self, handle: str) -> None:
        log.warning("the latest message of %s in room %s is unknown: it is too far back to search", handle, self._room)

    def _is_member(self, user: str) -> bool:
        return self._replica.rooms[self._room].role(user, self._replica.directory) is not None

    async def _fetch_frames(self) -> Iterable[LatestFrame]:
        frames: dict[str, LatestFrame] = {}
        after = ""
        for _ in range(_MAX_PAGES):
            page = await self._api.get_latest(self._room, after)
            await self._sync_log(page.log)
            frames |= {frame.sender: frame for frame in page.frames if self._is_member(frame.sender)}
            if page.next is None:
                return frames.values()
            after = page.next
        raise VerificationError("the node's list of latest messages does not end; tell the operator")

    async def _sync_log(self, sequence: int) -> None:
        """Fetch the room's records up to `sequence`, since frames do not refer to the records that delete them."""
        replica = self._replica
        await replica.sync_until(room_log(self._room), lambda: replica.rooms[self._room].head.sequence >= sequence)

    async def _process(self, frame: LatestFrame, received_at: float) -> Iterable[Message]:
        """Return a frame's messages and queue events. An invalid frame is reported, and has no messages."""
        # 1. Verify the signature and decrypt.
        sender = None
        try:
            data = _decode(frame)
            envelope = read_envelope(data)
            sender = await self._decryptor.find_sender(envelope, received_at)
            check_publisher(frame.sender, sender)
            content = await self._decryptor.decrypt(data, envelope, received_at=received_at)
        except FRAME_ERRORS as error:
            self._reject(frame, sender, error)
            return ()
        if content is None:
            return ()

        # 2. Fetch the records that decide whether the frame is valid or has expired.
        await self._decryptor.catch_up(content, received_at)
        if await self._decryptor.is_expired(content, received_at):
            return ()

        # 3. Validate and unpack.
        handle = self._replica.directory.handle_of(sender)
        deletions = self._replica.rooms[self._room].deletions
        sent_at = from_unix_ms(content.sent_at)
        payloads = content.messages
        try:
            self._decryptor.accept(envelope, content, frame.number)
            self._checkpoint = self._checkpoint.advance(frame.number, frame.stored_at, content.sent_at)
            info = FrameInfo(content.frame_id, envelope, self._checkpoint, len(payloads), content.room_head.sequence)
            return iter_frame_messages(
                self._room, sender, handle, sent_at, info, payloads, 0, self._source, deletions, queue_events=True
            )
        except VerificationError as error:
            self._reject(frame, sender, error)
            return ()

    def _reject(self, frame: LatestFrame, sender: str | None, error: UnibusError) -> None:
        # Copy the error, because its traceback would keep the frame in memory.
        self._on_rejected(RejectedFrame(self._room, frame.number, sender, copy(error), frame.sender))


def _decode(frame: LatestFrame) -> bytes:
    try:
        return unb64u(frame.data)
    except InvalidInputError as error:
        raise FrameInvalidError("the node sent a frame that is not base64url") from error

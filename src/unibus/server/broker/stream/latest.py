"""Looks up the last frame of each member of a room, a page at a time.

Each lookup can read one block from disk, and nats-server stores nothing meanwhile. A node therefore reads one page at a
time, and then pauses for as long as the page took, however many users are asking.

A consumer with the policy `last_per_subject` would read all of those blocks in one step, and could not leave out the
frames of an unfinished purge.
"""

import asyncio
import base64
import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from weakref import WeakValueDictionary

from unibus.crypto.encoding import b64u
from unibus.model.api.schemas import LatestFrame
from unibus.model.numbering import Numbering
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections

CONCURRENT_LOOKUPS = 4
"""Concurrent lookups share one wait for the store's lock, but their block reads add up to one stall."""
PAGE_SECONDS = 0.5
"""A page starts no more lookups after this long."""
PAGE_BYTES = 256 * 1024
"""A page ends with the frame that reaches this size."""


class LatestFrames:
    """The lookups of one session.

    Args:
        conns: The daemon's connections to nats-server.
        find_hidden_end: Returns a room's last sequence that no reader may get.
        check_leader: Raises if the stream leader's replica may be damaged.
        admit: Gets a room and senders, and returns the first senders whose lookups need not wait.
    """

    def __init__(
        self,
        conns: SystemConnections,
        find_hidden_end: Callable[[str], Awaitable[int]],
        check_leader: Callable[[], Awaitable[None]],
        admit: Callable[[str, Sequence[str]], Awaitable[Sequence[str]]],
    ) -> None:
        self._conns = conns
        self._find_hidden_end = find_hidden_end
        self._check_leader = check_leader
        self._admit = admit
        self._user_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._store_lock = asyncio.Lock()
        self._resume_at = 0.0

    async def read_page(self, user: str, room: str, senders: Sequence[str]) -> tuple[list[LatestFrame], int]:
        """Return the last frames of the first `senders`, and the number of senders that were looked up."""
        # Only one request of each user waits for the store, so that users take turns.
        async with self._user_locks.setdefault(user, asyncio.Lock()):
            await self._check_leader()
            numbering = (await rooms_stream.fetch_state(self._conns)).numbering
            async with self._store_lock:
                await asyncio.sleep(self._resume_at - time.monotonic())
                started_at = time.monotonic()
                try:
                    frames = await self._fill_page(room, await self._admit(room, senders), numbering)
                finally:
                    duration = time.monotonic() - started_at
                    self._resume_at = time.monotonic() + duration
        hidden_end = numbering.number(await self._find_hidden_end(room))  # a purge may have begun during the lookups
        return [frame for frame in frames if frame and frame.number > hidden_end], len(frames)

    async def _fill_page(self, room: str, senders: Sequence[str], numbering: Numbering) -> list[LatestFrame | None]:
        deadline = time.monotonic() + PAGE_SECONDS
        frames = []
        size = 0
        for start in range(0, len(senders), CONCURRENT_LOOKUPS):
            group = senders[start : start + CONCURRENT_LOOKUPS]
            for frame in await asyncio.gather(*(self._look_up(room, sender, numbering) for sender in group)):
                frames.append(frame)
                size += len(frame.data) if frame else 0
                if size >= PAGE_BYTES:
                    return frames
            if time.monotonic() >= deadline:
                break
        return frames

    async def _look_up(self, room: str, sender: str, numbering: Numbering) -> LatestFrame | None:
        # `get_message` would parse the headers, which a sender may have malformed.
        query = {"last_by_subj": room_messages(room, sender)}
        response = await self._conns.js.request_or_none(f"STREAM.MSG.GET.{STREAM}", query)
        if response is None:
            return None
        message = response["message"]
        return LatestFrame(
            sender=sender,
            number=numbering.number(message["seq"]),
            stored_at=round(datetime.fromisoformat(message["time"]).timestamp() * 1_000_000),
            data=b64u(base64.b64decode(message.get("data", ""))),
        )

"""Follows the messages of this identity's own user, and can prove that it has seen all that are stored.

The node opens only a few deliveries a second. A follower keeps one open, and asks the node where its frames end.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager, aclosing, suppress

from nats.errors import Error as NatsError

from unibus._util.tasks import cancel_tasks
from unibus.client._nats.connection import parse_reply
from unibus.client._reading.reader import OpenDelivery, RoomReader
from unibus.client.messages import Message
from unibus.crypto.encoding import dump_json
from unibus.errors import UnibusError
from unibus.model.subjects import DELIVER, control

IDLE_TIMEOUT = 30.0  # seconds without a use, after which a follower stops
WAIT_TIMEOUT = 2.0  # seconds, after which the caller reads the room instead
RESTART_DELAY = 10.0  # seconds after an error, in which a follower neither works nor can be replaced


class OwnMessageFollower:
    """Passes each message of a reader with `own_frames` to `on_message`, until the follower is unused for a while.

    A follower only saves reads. It raises no error, because a caller can always read the room instead.
    """

    def __init__(
        self, user: str, reading: AbstractContextManager[RoomReader], on_message: Callable[[Message], None]
    ) -> None:
        self._user = user
        self._reader: RoomReader | None = None
        self._read_through = 0
        self._progress = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._task = self._loop.create_task(self._follow(reading, on_message), name="follow own messages")
        self._idle_timer = self._loop.call_later(IDLE_TIMEOUT, self._task.cancel)

    @property
    def has_stopped(self) -> bool:
        return self._task.done()

    async def close(self) -> None:
        self._idle_timer.cancel()
        await cancel_tasks(self._task)

    async def catch_up(self) -> bool:
        """Wait for every message that was stored before this call. Return False if some may be missing."""
        delivery = self._reader.open_delivery if self._reader else None
        last = None if delivery is None else await self._fetch_last(delivery)
        return last is not None and await self.wait_for_frame(last)

    async def wait_for_frame(self, sequence: int) -> bool:
        """Wait for the messages up to the user's frame `sequence`. Return False if they do not arrive soon."""
        self._idle_timer.cancel()
        self._idle_timer = self._loop.call_later(IDLE_TIMEOUT, self._task.cancel)
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_TIMEOUT):
                while self._read_through < sequence:
                    self._progress.clear()
                    await self._progress.wait()
        return self._read_through >= sequence

    async def _fetch_last(self, delivery: OpenDelivery) -> int | None:
        """Return the number of the user's last frame, or None if the node does not tell.

        The node answers only while the delivery is open, so the number is never from another history than the frames.
        """
        request = dump_json({"last_of": delivery.token})
        with suppress(NatsError, OSError, UnibusError):
            # `BrokerConnection.request` would notice a disconnect sooner, but starts two tasks for each key.
            reply = await delivery.connection.nats.request(control(self._user, DELIVER), request, timeout=WAIT_TIMEOUT)
            match parse_reply(reply.data):
                case {"seq": int(sequence)}:
                    return delivery.numbering.number(sequence)
        return None

    async def _follow(self, reading: AbstractContextManager[RoomReader], on_message: Callable[[Message], None]) -> None:
        with suppress(UnibusError), reading as self._reader:
            async with aclosing(self._reader.batches()) as batches:
                async for batch in batches:
                    for message in batch.messages:
                        on_message(message)
                    if bookmark := self._reader.bookmark:
                        self._read_through = bookmark.position.sequence - 1
                    self._progress.set()
        await asyncio.sleep(RESTART_DELAY)

"""The running parts of one open room: its outbox, readers and signal subscriptions."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Literal

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.client._context import ClientContext
from unibus.client._http.session import CLOSED_MESSAGE
from unibus.client._sending.idempotency import SentKeys
from unibus.client._sending.outbox import Outbox
from unibus.client._sending.sealer import FrameSealer
from unibus.crypto.frames import SealedFrame
from unibus.errors import NotFoundError, UnibusError, UnknownUserError
lazy from unibus.client._reading.lookup import find_frame  # a program that only sends rarely needs a reader
lazy from unibus.client._reading.reader import RoomReader
lazy from unibus.client._signals.signals import RoomSignals


class RoomSession:
    """Lives from the first use of a room until the client closes. Implements `RoomListener`."""

    def __init__(self, context: ClientContext, room_id: str, send_timeout: float) -> None:
        self._context = context
        self.log = context.room_log(room_id)
        self.readers: set[RoomReader] = set()
        self.result_readers: dict[asyncio.Task[None], Any] = {}  # Any, because `_queues` is a higher layer
        new_outbox = partial(
            Outbox, context.connections, room_id, context.user, timeout=send_timeout, find_frame=self._find_frame
        )
        # Only messages wait for another sender's rotation. A request or a job's lease could expire meanwhile.
        self.sealer = FrameSealer(context, self.log, max_rotation_delay=send_timeout / 4)
        self.outbox = new_outbox(self.sealer)
        # Queue events get frames of their own, so they neither wait behind messages nor get deleted with them.
        self._queue_sealer = FrameSealer(context, self.log)
        self.queue_outbox = new_outbox(self._queue_sealer)
        self._send_timeout = send_timeout
        self._sent_keys: dict[str | None, SentKeys] = {}
        self._signal_sealer = FrameSealer(context, self.log)
        self._signals: RoomSignals | None = None

    async def _find_frame(
        self, frame: SealedFrame, sealed_at_ms: int, absent_at_ms: int, after: int
    ) -> int | Literal["absent", "unknown"]:
        return await find_frame(self._context, self.log.id, frame, sealed_at_ms, absent_at_ms, after)

    def get_sent_keys(self, queue: str | None = None) -> SentKeys:
        """Return the idempotency keys of a queue's jobs, or of ordinary messages if `queue` is None."""
        if queue not in self._sent_keys:
            self._sent_keys[queue] = SentKeys(self._send_timeout, queue)
        return self._sent_keys[queue]

    @property
    def signals(self) -> RoomSignals:
        """The room's signals. Their module is imported on first use."""
        if self._signals is None:
            self._signals = RoomSignals(self._context, self.log, self._signal_sealer)
        return self._signals

    @property
    def in_use(self) -> bool:
        """Whether anything is being sent or read."""
        is_listening = self._signals is not None and self._signals.in_use
        return bool(self.readers) or self.outbox.busy or self.queue_outbox.busy or is_listening

    @contextmanager
    def reading(self, reader: RoomReader) -> Iterator[RoomReader]:
        """Register `reader`, and fail the whole session if it finds that access was lost."""
        self.readers.add(reader)
        try:
            yield reader
        except (NotFoundError, UnknownUserError) as error:
            self.fail(error)
            raise
        finally:
            self.readers.discard(reader)

    def mark_stale(self) -> None:
        """Require a log sync before the next send."""
        self.sealer.mark_stale()
        self._queue_sealer.mark_stale()
        self._signal_sealer.mark_stale()

    def fail(self, error: UnibusError) -> None:
        """Fail all current sends and reads with `error`. The room can be used again if access is restored."""
        self.mark_stale()
        self.outbox.fail(error)
        self.queue_outbox.fail(error)
        if self._signals is not None:
            self._signals.fail(error)
        for reader in self.readers:
            reader.fail(error)

    async def close(self) -> None:
        """Stop permanently. Queued messages that are not yet stored fail."""
        for reader in self.readers:
            reader.fail(BrokerUnavailableError(CLOSED_MESSAGE))
        await cancel_tasks(*self.result_readers)
        for keys in list(self._sent_keys.values()):
            await keys.close()
        await self.outbox.close()
        await self.queue_outbox.close()
        if self._signals is not None:
            await self._signals.close()
        self.sealer.reset_session()  # releases the room key
        self._queue_sealer.reset_session()
        self._signal_sealer.reset_session()

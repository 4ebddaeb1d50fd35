"""Follows one room's queues, for as long as a page asks for them."""

import asyncio

from unibus import Room
from unibus._util.tasks import cancel_tasks, retrieve_exception, wait_shielded
from unibus.client._queues.overview import QueueOverview
from unibus.client.room import open_queue_overview

IDLE_TIMEOUT = 90.0  # seconds; a browser lets a hidden tab ask only once a minute
MAX_FRAMES = 20_000  # reading these takes several seconds


class RoomQueues:
    """Reads only during a request, and holds nothing once no page asks."""

    def __init__(self, room: Room) -> None:
        self._room = room
        self._overview: QueueOverview | None = None
        self._refresher: asyncio.Task[None] | None = None
        self._idle_timer: asyncio.TimerHandle | None = None

    async def read(self) -> QueueOverview:
        """Return the queues as they are now. Concurrent requests share one read, which outlasts an aborted request."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._forget)
        overview = self._overview or open_queue_overview(self._room, max_frames=MAX_FRAMES)
        self._overview = overview
        if self._refresher is None or self._refresher.done():
            self._refresher = asyncio.create_task(overview.refresh(), name=f"queues {self._room.id}")
            self._refresher.add_done_callback(retrieve_exception)
        await wait_shielded(self._refresher)
        return overview

    async def close(self) -> None:
        """Stop reading."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        await cancel_tasks(self._refresher)

    def _forget(self) -> None:
        if self._refresher is not None and not self._refresher.done():
            self._idle_timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._forget)
        else:
            self._overview = None

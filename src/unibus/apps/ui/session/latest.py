"""Keeps each member's latest message of one room, for as long as a page asks for them.

`Room.latest` is expensive for the node, so it is called only for the first request, and for the first one after a
pause, when the room's reader may need minutes to catch up. The reader supplies all other messages. A deletion causes no
call, because the node would scan its store for the message before, and so any member could stall the bus.
"""

import asyncio
import secrets
import time
from collections.abc import Callable

from unibus import Message, RejectedFrame, Room
from unibus._util.tasks import cancel_tasks, retrieve_exception
from unibus.apps.pager.preferences.read_marks import START

# In seconds.
IDLE_TIMEOUT = 90.0  # a browser lets a hidden tab ask only once a minute
LOAD_PATIENCE = 1.0  # after which a request returns, so that the page can tell a slow node from a lost connection


class LatestMessages:
    """The latest message of each member. It holds nothing while no page asks.

    Attributes:
        messages: By handle, including deleted ones. They are complete only after `refresh` has returned True.
        unknown: The members whose messages, if they have any, were too far back to search.
        load_id: Changes whenever `messages` has changed in another way than through `add`.
        revision: Counts the changes of `messages`.
        position: That of the last message that the room's reader has delivered.
    """

    def __init__(self, room: Room, on_rejected: Callable[[RejectedFrame], None]) -> None:
        self.messages: dict[str, Message] = {}
        self.unknown: set[str] = set()
        self.load_id = ""
        self.revision = 0
        self.position = START
        self._revisions: dict[str, int] = {}  # of each handle's last change
        self._room = room
        self._on_rejected = on_rejected
        self._loader: asyncio.Task[None] | None = None
        self._loaded_at = 0.0
        self._used_at = 0.0  # in wall time, which also passes while the machine sleeps
        self._idle_timer: asyncio.TimerHandle | None = None

    @property
    def behind_since(self) -> float | None:
        """When the messages were loaded, in Unix seconds, if the room's reader has yet to reach them."""
        is_behind = any(message.position > self.position for message in self.messages.values())
        return self._loaded_at if is_behind else None

    def add(self, message: Message) -> None:
        """Take a message from the room's reader."""
        self.position = message.position
        if self._loader is not None:
            self._keep(message)

    def list_changed(self, after: int) -> list[Message]:
        """Return the messages that were added after a `revision`."""
        return [message for handle, message in self.messages.items() if self._revisions[handle] > after]

    async def refresh(self) -> bool:
        """Load the messages if necessary. Return False if that is still in progress, and raise if it has failed."""
        if time.time() - self._used_at > IDLE_TIMEOUT:
            self.clear()
        if self._loader is None:
            self._loader = asyncio.create_task(self._load(), name=f"latest {self._room.id}")
            self._loader.add_done_callback(retrieve_exception)
        self._postpone_clearing()
        loader = self._loader
        await asyncio.wait([loader], timeout=LOAD_PATIENCE)
        if loader.done() and not loader.cancelled() and (error := loader.exception()):
            self.clear()
            raise error
        return loader is self._loader and loader.done()

    def clear(self) -> None:
        """Forget the messages, so that the next `refresh` loads them again."""
        if self._loader is not None:
            self._loader.cancel()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._loader = None
        self.messages = {}
        self._revisions = {}

    async def close(self) -> None:
        """Stop loading."""
        loader = self._loader
        self.clear()
        await cancel_tasks(loader)

    def _postpone_clearing(self) -> None:
        self._used_at = time.time()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self.clear)

    async def _load(self) -> None:
        self.unknown = set()
        latest = await self._room.latest(on_rejected=self._on_rejected, on_unknown=self.unknown.add)
        for message in latest.values():
            self._keep(message)
        self._loaded_at = time.time()
        self.load_id = secrets.token_hex(8)

    def _keep(self, message: Message) -> None:
        known = self.messages.get(message.handle)
        if known is None or message.position > known.position:
            self.messages[message.handle] = message
            self.revision += 1
            self._revisions[message.handle] = self.revision

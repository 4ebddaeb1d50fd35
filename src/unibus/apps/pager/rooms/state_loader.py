"""Loads a room's open items and unread messages in the background, while a stand-in state handles the new messages."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from functools import partial

from unibus import Client, Position, Room, UnibusError
from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import BackgroundTasks
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.preferences.read_marks import START
from unibus.apps.pager.rooms.history import SEARCH_PAGE_SIZE, RoomHistory
from unibus.apps.pager.rooms.loading import load_items, read_backlog, read_saved
from unibus.apps.pager.rooms.reporter import RoomReporter
from unibus.apps.pager.rooms.state import RoomState, Summary
from unibus.client._attention.alerts import stored_at
from unibus.client._attention.loading import fetch_messages

# In seconds.
RETRY_INTERVAL = 2.0
MAX_LOAD_TIME = 600.0  # for a room's open items, without which no missed heartbeat is noticed
MAX_REFUSED_LOAD_TIME = 3600.0  # the same, while the node keeps refusing the history or asks to wait for it


class StateLoader:
    """Owns a room's state: loads it, replaces it and saves it.

    Attributes:
        state: At first it is a stand-in, which knows only the recent messages.
        task: Loads the state, since the last call of `load`.
    """

    def __init__(
        self,
        client: Client,
        room: Room,
        preferences: Preferences,
        history: RoomHistory,
        reporter: RoomReporter,
        tasks: BackgroundTasks,
    ) -> None:
        self._room = room
        self._preferences = preferences
        self._history = history
        self._recent = history.recent
        self._reporter = reporter
        self._tasks = tasks
        self._create_state = partial(RoomState, client, room, preferences, self._recent.max_bytes)
        self.state = self._create_state(START)
        self.task: asyncio.Task[None] | None = None
        self._deadline = math.inf  # on the monotonic clock
        self._loading_since: float | None = None  # likewise; None once the open items are loaded
        self._saved: Summary | None = None

    @property
    def is_stalled(self) -> bool:
        """Whether the open items should have been loaded by now."""
        return not self.state.has_items and time.monotonic() > self._deadline

    def extend_deadline(self) -> None:
        """Allow more time for the open items, but not for ever, or a server could hide a missed heartbeat."""
        now = time.monotonic()
        self._loading_since = self._loading_since or now
        self._deadline = min(now + MAX_LOAD_TIME, self._loading_since + MAX_REFUSED_LOAD_TIME)

    def create_stopgap_state(self) -> RoomState:
        """Return a stand-in that has the known items, for a reader that cannot get the room's history."""
        state = self._create_state(START)
        state.items = self.state.items
        state.holds_series = False  # a repeated notification is better than a missed one
        return state

    def replace_state(self, stand_in: RoomState) -> None:
        """Stop loading, and use `stand_in`."""
        if self.task is not None:
            self.task.cancel()
        stand_in.inherited_ids = self.state.unread_ids
        self.state = stand_in
        self.extend_deadline()

    def load(self, end: Position) -> None:
        """Forget what came after `end`, and use a stand-in until the whole state is loaded."""
        self._preferences.rewind(self._room.id, end)
        create_state = partial(self._create_state, self._recent.last)
        self.replace_state(create_state())
        if self._recent.oldest and not self._recent.covers(START):
            self.state.report_rate.quiet_since = stored_at(self._recent.oldest)
        for message in self._recent:
            self.state.add(message)
        self.task = self._tasks.supervise(partial(self._load_state, create_state), f"load {self._room.id}")

    def unload(self) -> None:
        """Mark the items as incomplete. The known items stay for their reminders, but may now miss some messages."""
        self.state.has_items = False
        self.extend_deadline()

    def save(self) -> None:
        """Put the state into the preferences if it has changed, so that it outlasts this launch."""
        if not self.state.complete:
            return
        summary = self.state.summarize()
        if summary is not self._saved:
            newest = self._recent.newest
            self.state.save(newest.id if newest else "")
            self._saved = summary

    async def _load_state(self, create_state: Callable[[RoomState], RoomState]) -> None:
        while True:
            if self._room.role and not self.state.has_items:
                await self._attempt(self._load_items())
            if self._room.role and not self.state.has_unread:
                await self._attempt(self._load_unread(create_state(self.state)))
            if self.state.complete:
                return
            await asyncio.sleep(RETRY_INTERVAL)

    async def _attempt(self, step: Awaitable[None]) -> None:
        """Run a step of loading. Its failure must neither stop the other step nor hold an alert back."""
        try:
            await step
        except BrokerUnavailableError:
            if not self.state.has_items:
                self.extend_deadline()
        except UnibusError as error:
            self._reporter.report_error(error)
        except Exception as error:  # noqa: BLE001 - the other step must still run
            self._tasks.report(f"load {self._room.id}", error)
        self.state.holds_series = False  # a repeated notification is better than a missed one
        self._reporter.changes.notify()

    async def _load_items(self) -> None:
        items = await load_items(self._room, self._preferences)
        while page := await self._history.newer(items.position, SEARCH_PAGE_SIZE):  # the reader has moved on meanwhile
            for message in page:
                items.add(message)
        self.state.adopt_items(items)
        self._loading_since = None

    async def _restore_unread(self, state: RoomState) -> None:
        """Apply the messages that the last launch left unread, and move `state` to where reading continues."""
        position = self._preferences.read_marks.read_position(self._room.id)
        saved = read_saved(self._room, self._preferences)
        if saved is not None and saved.position > position:
            wanted = {item for item in saved.messages if item > position} | {saved.position}
            recent = {message.position: message for message in self._recent if message.position in wanted}
            older = await fetch_messages(self._room, wanted - recent.keys(), self._reporter.report_rejection)
            messages = [*older, *recent.values()]
            # After a restore of the server, other messages can have these positions.
            if messages and messages[-1].id == saved.id:
                position = saved.position
                for message in messages:
                    if message.position in saved.messages:
                        state.add(message)
        state.position = position

    async def _load_unread(self, state: RoomState) -> None:
        """Apply every message that may be unread to a new state, which then replaces the stand-in."""
        await self._restore_unread(state)
        while not self._recent.covers(state.position):
            backlog_end = self._recent.after  # the reader moves it on meanwhile
            backlog = read_backlog(self._room, state.position, state.items, self._reporter.report_rejection)
            async with aclosing(backlog):
                async for message in backlog:
                    if message.position > backlog_end:
                        break
                    state.add(message)
            state.position = backlog_end
        for message in self._recent.list_after(state.position):
            state.add(message)
        state.finish_loading()
        self.state = state

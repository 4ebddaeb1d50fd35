"""Applies records appended by other nodes: updates the local state and disconnects users who lost access.

The store reports all records in order, and the reducers verify them again on reading. Only the node that appended a
record announces it.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Sequence

import structlog

from unibus.crypto.encoding import load_json, unb64u
from unibus.errors import InvalidInputError, StorageUnavailableError
from unibus.model.bodies import RoomArchive, RoomLeave, RoomRemove, RoomSetRole, UserRevoke
from unibus.model.records import DIRECTORY, ROOM_PREFIX, TYPES, Record, read_record
from unibus.server.services.effects import Action, Cut, Withdraw, after_directory, after_room, perform
from unibus.server.services.interfaces import BusEffects
from unibus.server.services.migration_log import LOG as MIGRATION_LOG
from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Store

AGAIN = 0.5  # seconds
MOST = 10_000
"""Enough history, because peers request confirmation within seconds."""
UNTOLD = 1.0
"""Seconds within which the store must report a stored record. It normally takes milliseconds."""

_TAKES_AWAY = (UserRevoke, RoomRemove, RoomLeave, RoomSetRole, RoomArchive)
# Payload suffixes of non-revoking records, as `write_record` encodes them. A suffix cannot be spoofed: the end of a
# JSON text belongs to the outermost object, duplicate keys are rejected, and if the quote after the comma closed a
# string instead of opening a key, the rest would be invalid JSON.
_TAKES_NOTHING = tuple(f',"type":"{kind}","v":1}}'.encode() for kind, body in TYPES.items() if body not in _TAKES_AWAY)

log = structlog.stdlib.get_logger("unibus.follower")


class Followed:
    """Tracks which revoking records have taken effect on this node, because other nodes wait for that.

    Records from before this process started are already in effect.
    """

    def __init__(self, store: Store, untold: float = UNTOLD, most: int = MOST) -> None:
        self._store = store
        self._untold = untold
        self._most = most
        self._begun: set[tuple[str, int]] = set()
        self._done: OrderedDict[tuple[str, int], asyncio.Event] = OrderedDict()

    def begin(self, log: str, position: int) -> None:
        """Mark a record as reported by the store but not yet enforced."""
        self._begun.add((log, position))

    def end(self, log: str, position: int) -> None:
        """Mark a pending record as enforced. Call this only after all affected users are disconnected."""
        if (log, position) in self._begun:
            self._begun.discard((log, position))
            self._event(log, position).set()

    async def until(self, log: str, position: int) -> None:
        """Wait until a record is enforced on this node. The caller must apply a timeout."""
        while not (event := self._event(log, position)).is_set():
            try:
                async with asyncio.timeout(self._untold):
                    await event.wait()
            except TimeoutError:
                # Stored but never reported: it was part of the state loaded at startup.
                if (log, position) not in self._begun and await self._stored(log, position):
                    event.set()

    async def _stored(self, log: str, position: int) -> bool:
        try:
            last = await self._store.last(log)
        except StorageUnavailableError:
            return False
        return last is not None and last.position >= position and (log, position) not in self._begun

    def _event(self, log: str, position: int) -> asyncio.Event:
        event = self._done.setdefault((log, position), asyncio.Event())
        if len(self._done) > self._most:
            self._done.popitem(last=False)
        return event


class Following:
    """Follows the store's records. Register `on_record` with the store and start `run`.

    `reload` reloads the node's whole state after a migration. `tracker` is updated for each revoking record.
    """

    def __init__(
        self, books: StateCache, effects: BusEffects, take_up: Callable[[], Awaitable[None]], followed: Followed
    ) -> None:
        self._take_up = take_up
        self._books = books
        self._effects = effects
        self._followed = followed
        # the value is None unless the record revokes access
        self._waiting: deque[tuple[str, int, bytes | None]] = deque()
        self._more = asyncio.Event()

    def heard(self, log: str, position: int, value: bytes) -> None:
        """Handle a record that has become readable on this node, without blocking."""
        if log in {DIRECTORY, MIGRATION_LOG} or log.startswith(ROOM_PREFIX):
            self._books.heard(log, position)
            # Most records revoke nothing, so their rooms can be updated lazily.
            taking = takes_away(value)
            if taking:
                self._followed.begin(log, position)
            if taking or log in {DIRECTORY, MIGRATION_LOG}:
                self._waiting.append((log, position, value if taking else None))
                self._more.set()

    async def run(self) -> None:
        """Apply the records in order, until cancelled."""
        while True:
            await self._more.wait()
            self._more.clear()
            while self._waiting:
                name, position, taking = self._waiting[0]
                try:
                    await self._follow(name, taking)
                except StorageUnavailableError as error:
                    # A revocation must never be skipped, so retry until it succeeds.
                    log.warning("cannot apply a replicated record, retrying", reason=error.message)
                    await asyncio.sleep(AGAIN)
                else:
                    self._waiting.popleft()
                    self._followed.end(name, position)

    async def _follow(self, name: str, taking: bytes | None) -> None:
        if name == MIGRATION_LOG:
            await self._take_up()
        if name == MIGRATION_LOG or self._books.moving:
            return  # no users are connected during a migration
        await self._books.refresh()
        if taking is not None:
            actions = await self._after(read_record(taking))
            await perform([action for action in actions if isinstance(action, Cut | Withdraw)], self._effects)

    async def _after(self, record: Record) -> Sequence[Action]:
        directory = self._books.directory
        if record.log == DIRECTORY:
            return after_directory(record, directory)
        return after_room(record, await self._books.room(record.log.removeprefix(ROOM_PREFIX)), directory, {})


def takes_away(raw: bytes) -> bool:
    """Return whether a record may revoke access. Unparseable records count as revoking.

    This is a fast filter that verifies nothing.
    """
    try:
        text = unb64u(raw.split(b".")[1])
        if text.endswith(_TAKES_NOTHING):
            return False
        payload = load_json(text)
    except (InvalidInputError, IndexError):
        return True
    kind = payload.get("type") if isinstance(payload, dict) else None
    return not isinstance(kind, str) or kind not in TYPES or TYPES[kind] in _TAKES_AWAY

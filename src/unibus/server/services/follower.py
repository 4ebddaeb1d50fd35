"""Applies records that other nodes have appended: updates the state here, and disconnects whoever has lost a right.

The store reports all records in order. They were checked before they were stored, and the reducers check them again
when they are read. Only the node that appended a record announces it.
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
from unibus.server.services.migration_log import LOG as MOVES
from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Store

AGAIN = 0.5  # seconds
MOST = 10_000
"""Records that are remembered: other nodes ask within seconds."""
UNTOLD = 1.0
"""Seconds after which a stored record must have been reported by the store; normally it takes milliseconds."""

_TAKES_AWAY = (UserRevoke, RoomRemove, RoomLeave, RoomSetRole, RoomArchive)
# How the payloads that `write_record` makes end. What ends a JSON text is outermost in it, no member stands twice, and
# a quotation mark right after a comma begins a name or ends a text: what follows would be no JSON there.
_TAKES_NOTHING = tuple(f',"type":"{kind}","v":1}}'.encode() for kind, body in TYPES.items() if body not in _TAKES_AWAY)

log = structlog.stdlib.get_logger("unibus.following")


class Followed:
    """Tracks which revoking records have taken effect on this node, because other nodes wait for that.

    Call `begin` when `store` reports one, and `end` only after everyone affected is disconnected. Records from before
    this process started are already in effect.
    """

    def __init__(self, store: Store, untold: float = UNTOLD, most: int = MOST) -> None:
        self._store = store
        self._untold = untold
        self._most = most
        self._begun: set[tuple[str, int]] = set()
        self._done: OrderedDict[tuple[str, int], asyncio.Event] = OrderedDict()

    def begin(self, log: str, position: int) -> None:
        """The record `position` of `log` was reported, and has no effect yet."""
        self._begun.add((log, position))

    def end(self, log: str, position: int) -> None:
        """It has taken effect. Does nothing for a record that did not begin."""
        if (log, position) in self._begun:
            self._begun.discard((log, position))
            self._event(log, position).set()

    async def until(self, log: str, position: int) -> None:
        """Return once the record has taken effect here. That may be never: the caller needs a time-out."""
        while not (event := self._event(log, position)).is_set():
            try:
                async with asyncio.timeout(self._untold):
                    await event.wait()
            except TimeoutError:
                # One that was there when this process began is in what it began with.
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
    """Register `heard` with the store, and run `run`. `take_up` reads this node's whole state anew.

    `followed` learns of each record that removes a right, when it arrives and when it has taken effect.
    """

    def __init__(
        self, books: StateCache, effects: BusEffects, take_up: Callable[[], Awaitable[None]], followed: Followed
    ) -> None:
        self._take_up = take_up
        self._books = books
        self._effects = effects
        self._followed = followed
        self._waiting: deque[tuple[str, int, bytes | None]] = deque()  # None: it takes nothing from anybody
        self._more = asyncio.Event()

    def heard(self, log: str, position: int, value: bytes) -> None:
        """Note that this node can now read the record `position` of `log`. Never waits."""
        if log in {DIRECTORY, MOVES} or log.startswith(ROOM_PREFIX):
            self._books.heard(log, position)
            # Most records take nothing from anybody: their rooms are read on when somebody asks for them.
            taking = takes_away(value)
            if taking:
                self._followed.begin(log, position)
            if taking or log in {DIRECTORY, MOVES}:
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
                    # Nobody may be forgotten here: what takes something away is tried until it is done.
                    log.warning("a record of another node has no effect yet", reason=error.message)
                    await asyncio.sleep(AGAIN)
                else:
                    self._waiting.popleft()
                    self._followed.end(name, position)

    async def _follow(self, name: str, taking: bytes | None) -> None:
        if name == MOVES:
            await self._take_up()
        if name == MOVES or self._books.moving:
            return  # nobody is on a bus that is not all here, so nothing is taken from anybody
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
    """Whether a record removes a right from somebody, or may do so because it is not understood.

    This only tells which records to look at, and verifies nothing.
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

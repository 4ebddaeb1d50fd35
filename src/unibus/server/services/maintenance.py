"""Regular maintenance for as long as a node runs. Some of it is done by only one node of a cluster.

All loops log a store that fails, and go on. Other services decide what is old or unused.
"""

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from unibus.errors import BrokerUnavailableError, StorageUnavailableError
from unibus.model.bodies import RoomRetention
from unibus.model.records import DIRECTORY, ROOM_PREFIX
from unibus.server.services.authorizer import retention_mark
from unibus.server.services.blobs import Blobs
from unibus.server.services.claims import Claims
from unibus.server.services.interfaces import BusEffects
from unibus.server.store.interface import Store

EVERY = 60.0  # seconds
PAGE = 500
SWEEP_EVERY = 3600.0  # seconds
SWEEP_AGAIN = 15.0
"""Seconds until a failed sweep is tried again; the pause doubles with each further failure."""
LEFT_OVER = 86_400.0
"""Seconds after which an unfinished write counts as abandoned."""

log = structlog.stdlib.get_logger("unibus.upkeep")


async def repeat(work: Callable[[], Awaitable[object]], undone: str, every: float = EVERY) -> None:
    """Call `work` every so many seconds, until cancelled. When the store fails, `undone` is logged."""
    while True:
        await asyncio.sleep(every)
        try:
            await work()
        except StorageUnavailableError as error:
            log.warning(undone, reason=error.message)


async def sweep(
    claims: Claims,
    what: str,
    work: Callable[[], Awaitable[object]],
    clock: Callable[[], float],
    ready: Callable[[], None],
    every: float = SWEEP_EVERY,
) -> None:
    """Call `work`, named `what`, once `ready` raises nothing, and then every so many seconds, until cancelled.

    In a cluster one node does it. If it fails there, that node tries again until it succeeds.
    """
    ours, pause = False, SWEEP_AGAIN
    while True:
        try:
            ready()
        except (StorageUnavailableError, BrokerUnavailableError):  # `/readyz` says why
            await asyncio.sleep(min(every, SWEEP_AGAIN))
            continue
        try:
            ours = ours or await claims.turn(what, every, clock())
            if ours:
                await work()
            ours, pause = False, SWEEP_AGAIN
            await asyncio.sleep(every)
        except (StorageUnavailableError, BrokerUnavailableError) as error:
            log.warning("a sweep was not done", of=what, reason=error.message)
            await asyncio.sleep(min(every, pause))
            pause = min(SWEEP_EVERY, 2 * pause)


async def sweep_parts(
    claims: Claims,
    drop: Callable[[float], Awaitable[int]],
    clock: Callable[[], float],
    ready: Callable[[], None],
    every: float = SWEEP_EVERY,
) -> None:
    """A `sweep` with `drop`, which deletes what was left unfinished before a Unix time, and returns how much it was."""

    async def work() -> None:
        if dropped := await drop(clock() - LEFT_OVER):
            log.info("parts of records that were never finished were dropped", records=dropped)

    await sweep(claims, "parts", work, clock, ready, every)


async def drop_old_messages(
    store: Store,
    claims: Claims,
    effects: BusEffects,
    clock: Callable[[], float],
    ready: Callable[[], None],
    every: float = EVERY,
) -> None:
    """Regularly delete the messages that rooms with a retention no longer keep, when `ready` raises nothing.

    While a bus is being moved in, its messages must stay until all of it was compared.
    """
    failing: set[str] = set()

    async def drop() -> None:
        ready()
        if await claims.turn("messages", every, clock()):
            after = ""
            while page := await store.marks(retention_mark(), after, PAGE):
                for after, kept in page:
                    await _retain(effects, after.removeprefix(retention_mark()), kept, failing)

    await repeat(drop, "old messages not dropped", every)


async def _retain(effects: BusEffects, room: str, kept: bytes, failing: set[str]) -> None:
    """Apply the retention in a room's mark. Whatever goes wrong with one room, the others are still handled.

    An error is logged once, until the room has succeeded again; `failing` are the rooms for which it was.
    """
    try:
        limits = RoomRetention.model_validate_json(kept)
        await effects.retain(room, limits.seconds, limits.bytes)
    except Exception:  # what members send must not end a node, whatever was overlooked
        if room not in failing:
            log.exception("a room's old messages cannot be dropped", room=room)
        failing.add(room)
    else:
        failing.discard(room)


async def measure(store: Store, blobs: Blobs, report: Callable[[str, float], None], every: float = EVERY / 4) -> None:
    """Report how much the node stores, as `rooms`, `records` and `blob_bytes`, every so many seconds."""
    while True:
        try:
            rooms, directory = await store.counts(ROOM_PREFIX), await store.counts(DIRECTORY)
            report("rooms", rooms.logs)
            report("records", rooms.entries + directory.entries)
        except StorageUnavailableError as error:
            log.warning("the store could not be measured", reason=error.message)
        report("blob_bytes", blobs.stored_bytes)
        await asyncio.sleep(every)


async def watch_loop(report: Callable[[float], object]) -> None:
    """Report once a second how late the event loop is, in seconds."""
    loop = asyncio.get_running_loop()
    while True:
        due = loop.time() + 1
        await asyncio.sleep(1)
        report(loop.time() - due)

"""Periodic maintenance loops. Some jobs run on only one node of a cluster.

Every loop logs storage failures and continues until it is cancelled.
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
"""Initial delay in seconds before retrying a failed sweep. It doubles after each failure."""
LEFT_OVER = 86_400.0
"""Seconds after which an unfinished write counts as abandoned."""

log = structlog.stdlib.get_logger("unibus.maintenance")


async def repeat(work: Callable[[], Awaitable[object]], undone: str, every: float = EVERY) -> None:
    """Call `work` every `interval` seconds, logging `failure_event` if the store is unavailable."""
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
    """Call `work` as soon as `check_ready` passes, and then every `interval` seconds.

    In a cluster, one node claims `job` for each period and retries until it succeeds.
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
            log.warning("sweep failed", job=what, reason=error.message)
            await asyncio.sleep(min(every, pause))
            pause = min(SWEEP_EVERY, 2 * pause)


async def sweep_parts(
    claims: Claims,
    drop: Callable[[float], Awaitable[int]],
    clock: Callable[[], float],
    ready: Callable[[], None],
    every: float = SWEEP_EVERY,
) -> None:
    """Sweep incomplete records. `drop` deletes those older than a Unix time and returns their number."""

    async def work() -> None:
        if dropped := await drop(clock() - LEFT_OVER):
            log.info("deleted incomplete records", records=dropped)

    await sweep(claims, "parts", work, clock, ready, every)


async def drop_old_messages(
    store: Store,
    claims: Claims,
    effects: BusEffects,
    clock: Callable[[], float],
    ready: Callable[[], None],
    every: float = EVERY,
) -> None:
    """Apply every room's retention policy periodically, while `check_ready` passes.

    The check keeps messages from being deleted before a migration's final comparison.
    """
    failing: set[str] = set()

    async def drop() -> None:
        ready()
        if await claims.turn("messages", every, clock()):
            after = ""
            while page := await store.marks(retention_mark(), after, PAGE):
                for after, kept in page:
                    await _retain(effects, after.removeprefix(retention_mark()), kept, failing)

    await repeat(drop, "retention sweep failed", every)


async def _retain(effects: BusEffects, room: str, kept: bytes, failing: set[str]) -> None:
    """Apply one room's policy without raising. Log a failure once, tracking it in `failing` until it recovers."""
    try:
        limits = RoomRetention.model_validate_json(kept)
        await effects.retain(room, limits.seconds, limits.bytes)
    except Exception:  # member-controlled data must never crash the node
        if room not in failing:
            log.exception("cannot apply room retention", room=room)
        failing.add(room)
    else:
        failing.discard(room)


async def measure(store: Store, blobs: Blobs, report: Callable[[str, float], None], every: float = EVERY / 4) -> None:
    """Report the `rooms`, `records` and `blob_bytes` gauges every `interval` seconds."""
    while True:
        try:
            rooms, directory = await store.counts(ROOM_PREFIX), await store.counts(DIRECTORY)
            report("rooms", rooms.logs)
            report("records", rooms.entries + directory.entries)
        except StorageUnavailableError as error:
            log.warning("cannot collect store metrics", reason=error.message)
        report("blob_bytes", blobs.stored_bytes)
        await asyncio.sleep(every)


async def watch_loop(report: Callable[[float], object]) -> None:
    """Report the event loop's lag in seconds, once per second."""
    loop = asyncio.get_running_loop()
    while True:
        due = loop.time() + 1
        await asyncio.sleep(1)
        report(loop.time() - due)

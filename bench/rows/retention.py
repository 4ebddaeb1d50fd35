"""One retention pass over a quiet and a busy room on the slow disk, while the fleet sends.

Each variant has a new store, in which about ten minutes of frames have expired.

Most of the stored frames are filler of the real size.
"""

import asyncio
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from bench.fleet.machines import run_fleet
from bench.fleet.node import BLOCK_CACHE_SECONDS, Node
from bench.fleet.probe import connect_person, longest, probe
from bench.fleet.store import MACHINES, OVERDUE_SECONDS, OWNER, REPORTS_PER_SECOND, count_reports, run_aged_node
from bench.harness import MEGABYTE, REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.testbed import Testbed
from unibus import Position, UnibusError, connect

STALLED_READERS = 10
VARIANT_TIMEOUT = 1200.0
RECOVERY_SECONDS = 3.0  # the reports that queued up during a pass still delay others after it


class Pass(NamedTuple):
    megabytes_read: float
    longest_send: float
    seconds: float


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    directory = testbed.directory
    size = plan.store_megabytes
    large = await _measure(directory / "large", plan, size)
    small = await _measure(directory / "small", plan, plan.small_store_megabytes)
    stalled = await _measure(directory / "stalled", plan, size, readers=STALLED_READERS)
    yield Case(
        _metrics(f"retention pass in {size} MB", "<= 4.7", REPORTED),
        (
            measured("unibus", large),
            measured(f"{plan.small_store_megabytes} MB", small, "<= 2"),
        ),
        rounds=1,
    )
    yield Case(
        _metrics(f"retention pass with {STALLED_READERS} stalled readers"),
        (measured("unibus", stalled), measured("no readers", large, REPORTED, REPORTED, REPORTED)),
        rounds=1,
    )


def _metrics(label: str, send_target: str = "", duration_target: str = "") -> tuple[Metric, ...]:
    return (
        Metric(f"{label}: read", "MB"),
        Metric(f"{label}: longest send", "s", send_target),
        Metric(f"{label}: duration", "s", duration_target),
    )


async def _measure(directory: Path, plan: Plan, megabytes: int, *, readers: int = 0) -> Pass:
    # Opening a reader loads the blocks' subject indexes. By a real pass, only those that the node keeps would remain.
    cache_seconds = plan.subject_cache_seconds if readers else 0
    async with (
        asyncio.timeout(VARIANT_TIMEOUT),
        run_aged_node(directory, megabytes, due_in=cache_seconds) as node,
        connect_person(node.url) as send,
        _stall_readers(node.url, readers, count_reports(megabytes)),
    ):
        cold_at = time.monotonic() + cache_seconds
        async with run_fleet(node, plan.machines):
            await asyncio.sleep(max(BLOCK_CACHE_SECONDS, cold_at - time.monotonic()))
            if (await node.fetch_metrics())["broker_consumers"] < readers:
                raise UnibusError("the stalled readers lost their consumers before the pass")
            before = node.disk_usage().bytes_read
            async with probe(send) as delays:
                started = time.monotonic()
                node.start_retention()
                await node.wait_for_pass()
                seconds = time.monotonic() - started
                await asyncio.sleep(RECOVERY_SECONDS)
            result = Pass((node.disk_usage().bytes_read - before) / MEGABYTE, longest(delays), seconds)
        print(f"{directory.name}: {result}", file=sys.stderr)
        await _check_purged(node)
    return result


async def _check_purged(node: Node) -> None:
    """Fail unless the pass did its work, because a pass that is skipped or that fails is cheap."""
    async with connect(node.url, OWNER) as client:
        for name in ("fleet", "quiet"):
            room = await client.room(name)
            (oldest,) = [message async for message in room.messages("start", limit=1, on_rejected=_ignore_filler)]
            expired_seconds = oldest.position.sequence / REPORTS_PER_SECOND
            print(f"the pass deleted {expired_seconds / 60:.1f} minutes of the room {name}", file=sys.stderr)
            if expired_seconds < OVERDUE_SECONDS:
                raise UnibusError(f"the pass left expired frames in the room {name}")


@asynccontextmanager
async def _stall_readers(url: str, readers: int, frames: int) -> AsyncIterator[None]:
    """Open readers at even distances in the store. Each takes one message, and stays connected."""
    async with AsyncExitStack() as stack:
        for number in range(readers):
            client = await stack.enter_async_context(connect(url, MACHINES[number]))
            room = await client.room("fleet")
            start = Position(1 + frames * number // readers, 0)
            messages = await stack.enter_async_context(aclosing(room.messages(start, on_rejected=_ignore_filler)))
            await anext(messages)
        yield


def _ignore_filler(_rejection: object) -> None:
    pass

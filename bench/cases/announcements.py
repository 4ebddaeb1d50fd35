"""How long a new room key takes to reach very many clients of the library, and what the daemon spends on it.

Beside a bus on which each has to fetch record and key. All clients run in the measuring process, one after another.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from bench import promises
from bench.cases.members import FEW, crowd
from bench.harness import Case, Metric, Sample, Side, several
from bench.internals import context_of
from bench.plan import Plan
from bench.processes import allow_most_files, busy
from bench.programs import LOOK, daemon_process
from bench.stage import Stage
from unibus.client.bus import Bus, connect

AT_ONCE = 16


async def cases(stage: Stage, plan: Plan) -> AsyncGenerator[Case, None]:
    """One case."""
    allow_most_files()
    async with (
        _listening(stage.directory / "announced", plan.users, "enforce") as announced,
        _listening(stage.directory / "fetched", plan.users, "off") as fetched,
    ):
        yield Case(
            (Metric(f"a new key reaches {plan.users:,}", "s"), Metric("and takes the daemon", "ms")),
            (Side("unibus", promises.ANNOUNCED, announced), Side("unibus, each fetches", promises.FETCHED, fetched)),
            rounds=plan.long_rounds,
            seconds=120,
        )


@asynccontextmanager
async def _listening(where: Path, clients: int, mode: str) -> AsyncIterator[Callable[[], Awaitable[Sample]]]:
    async with crowd(where, FEW, FEW, "--bus-auth", mode) as made, AsyncExitStack() as stack:
        room, server = made.removing, daemon_process(where / "unibus")

        async def come(number: int) -> Bus:
            bus = await stack.enter_async_context(connect(made.url, made.members[number % len(made.members)]))
            await (await bus.room(room.id)).send("here")
            return bus

        async def key_of(bus: Bus) -> bytes:
            state = context_of(bus).replica.rooms[room.id]
            while state.head != room.state.head:  # noqa: ASYNC110 - the library tells nobody of a new head
                await asyncio.sleep(LOOK)
            return await context_of(bus).keyring.current(state)

        async def measure() -> Sample:
            begin, before = time.perf_counter(), busy(server)
            await room.rotate()
            _, keys = await several(buses, key_of, AT_ONCE)
            assert len(set(keys)) == 1
            return time.perf_counter() - begin, (busy(server) - before) * 1000

        _, buses = await several(range(clients), come, AT_ONCE)
        yield measure

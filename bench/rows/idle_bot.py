"""What an idle bot in many rooms costs together with its node, compared with a bot in one room.

Each room's delivery has its own heartbeats, which are nearly all of the cost. All rooms but one have slow heartbeats.
"""

import asyncio
import sys
import time
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from pathlib import Path

from bench.harness import REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support import idle_bot
from bench.support.counters import cpu_seconds
from bench.support.processes import daemon_pid, nats_server_pid, run_process
from bench.testbed import Testbed
from unibus.client._config.identity_file import new_identity
from unibus.client.client import connect
from unibus.errors import UnavailableError

SETTLE_SECONDS = 30.0  # for the last saves of the state, and for the node to release the start's memory


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    identities = [await _add_bot(testbed, name, rooms) for name, rooms in (("many", plan.bot_rooms), ("one", 1))]
    metrics = (
        Metric(f"idle bot in {plan.bot_rooms} rooms, with its node: CPU", "% of a core"),
        Metric("of that, the bot", "% of a core"),
        Metric("of that, the daemon", "% of a core"),
        Metric("of that, nats-server", "% of a core"),
        Metric("the bot's first start, with its node: CPU", "s"),
        Metric("the bot's first start, until it reads every room", "s"),
    )
    many = partial(_measure, testbed, identities[0], plan.bot_rooms, plan.bot_window)
    one = partial(_measure, testbed, identities[1], 1, plan.bot_window)
    # The single room goes first, because the consumers of a stopped bot stay for a minute.
    baseline = await one()

    async def reference() -> Sample:
        return baseline

    variants = Variant("unibus", many), Variant("one room", reference, ("<= 2.5", *(REPORTED for _ in metrics[1:])))
    yield Case(metrics, variants, rounds=1, timeout=300)


async def _add_bot(testbed: Testbed, name: str, rooms: int) -> Path:
    path = testbed.directory / f"{name}.nk"
    identity = new_identity(path)
    await testbed.sender.admin.add_user(name, identity.card())
    async with connect(testbed.url, identity) as client:
        for number in range(rooms):
            await client.create_room(f"{name}-{number}")
    return path


async def _measure(testbed: Testbed, identity: Path, rooms: int, seconds: float) -> Sample:
    state, log = identity.with_suffix(".state"), identity.with_suffix(".log")
    node = [daemon_pid(testbed.data), nats_server_pid(testbed.data)]
    started, node_cpu = time.monotonic(), cpu_seconds(node)
    command = [sys.executable, "-P", idle_bot.__file__, testbed.url, str(identity), str(state)]
    async with run_process(command, log) as bot:
        while _count_cursors(state) < rooms:
            if bot.returncode is not None:
                raise UnavailableError(f"the bot has exited: {log.read_text()}")
            await asyncio.sleep(0.1)
        start = cpu_seconds([bot.pid, *node]) - node_cpu, time.monotonic() - started
        await asyncio.sleep(SETTLE_SECONDS)
        shares = await _cpu_percentages([bot.pid, *node], seconds)
    return sum(shares), *shares, *start


def _count_cursors(state: Path) -> int:
    """Count the rooms that a bot reads. It saves a room's cursor when the first delivery opens."""
    return len(list(Path(f"{state}.cursors").glob("*.json")))


async def _cpu_percentages(pids: Sequence[int], seconds: float) -> list[float]:
    started, before = time.monotonic(), [cpu_seconds([pid]) for pid in pids]
    await asyncio.sleep(seconds)
    elapsed = time.monotonic() - started
    return [100 * (cpu_seconds([pid]) - old) / elapsed for pid, old in zip(pids, before, strict=True)]

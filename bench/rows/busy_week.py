"""What `unibus pending` and a restart of the interface cost after a busy week, compared with empty rooms.

Each message has its own frame. The command's cost is the CPU time of its own process, and the interface runs until it
has read every room and is quiet.

A restart reads the last 100 messages of each room again, to build unread counts and notifications. Skipping them would
need their text on disk, where the interface keeps only positions and ids.
"""

import asyncio
import json
from collections.abc import AsyncGenerator
from functools import partial
from pathlib import Path

from tests.support.ui import call

from bench.harness import REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.counters import children_cpu_seconds, cpu_seconds
from bench.support.interface import fill_rooms, run_interface, unibus_command
from bench.support.processes import make_directory, run_process
from bench.testbed import Testbed
from unibus import UnibusError
from unibus.client._config.identity_file import new_identity

EMPTY = "empty rooms"
ROUND_TIMEOUT = 300.0
QUIET_SECONDS = 3.0  # longer than the interface pauses between the steps of its start
QUIET_CPU_SHARE = 0.1


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    empty = await _add_reader(testbed, "empty", plan.week_rooms, 0)
    busy = await _add_reader(testbed, "busy", plan.week_rooms, plan.week_messages)
    workload = f"{plan.week_rooms} rooms, {plan.week_messages:,} messages"
    first_cpu, unreadable = await _run_pending(testbed, busy)

    async def first_call() -> Sample:
        return first_cpu, unreadable

    async def later_call(identity: Path) -> Sample:
        cpu, _ = await _run_pending(testbed, identity)
        return (cpu,)

    # `pending` goes first, because it would continue from what the interface saves.
    yield Case(
        (Metric(f"second unibus pending, {workload}: CPU", "s"),),
        (Variant("unibus", partial(later_call, busy)), Variant(EMPTY, partial(later_call, empty), ("<= 1.3",))),
        timeout=ROUND_TIMEOUT,
    )
    yield Case(
        (Metric("first unibus pending: CPU", "s", REPORTED), Metric("first unibus pending: not read", "rooms", "= 0")),
        (Variant("unibus", first_call),),
        rounds=1,
    )
    # The warm-up round is the first launch.
    yield Case(
        (Metric(f"restart of the interface, {workload}: CPU", "s"),),
        (
            Variant("unibus", partial(_launch, testbed, busy)),
            Variant(EMPTY, partial(_launch, testbed, empty), ("<= 2",)),
        ),
        timeout=ROUND_TIMEOUT,
    )


async def _add_reader(testbed: Testbed, handle: str, room_count: int, messages: int) -> Path:
    """Add a user with rooms that hold so many unread messages in total, and return their identity file."""
    path = make_directory(testbed.directory / handle) / f"{handle}.nk"
    await testbed.sender.admin.add_user(handle, new_identity(path).card())
    rooms = [await testbed.sender.create_room(f"{handle}-{number}") for number in range(room_count)]
    for room in rooms:
        await room.add(handle)
    await fill_rooms(rooms, messages // room_count)
    return path


async def _run_pending(testbed: Testbed, identity: Path) -> tuple[float, int]:
    """Return the command's CPU seconds, and the number of rooms that it could not read."""
    command = unibus_command(testbed.url, identity, "pending")
    log = identity.with_suffix(".log")
    before = children_cpu_seconds()
    async with run_process(command, log, env={"HOME": str(identity.parent)}) as process:
        output, _ = await process.communicate()
    problems = [line for line in output.splitlines() if json.loads(line)["type"] == "problem"]
    if process.returncode and not problems:
        raise UnibusError(f"unibus pending failed: {log.read_text()}")
    return children_cpu_seconds() - before, len(problems)


async def _launch(testbed: Testbed, identity: Path) -> Sample:
    """Run the interface until it has read every room and become quiet. Return its CPU seconds, including its exit."""
    before = children_cpu_seconds()
    async with run_interface(testbed.url, identity) as interface:
        await interface.wait_connected()
        while True:
            await _wait_until_quiet(interface.pid)
            attention = await call(interface.http, "attention")
            if not attention["gaps"]:
                break
    return (children_cpu_seconds() - before,)


async def _wait_until_quiet(pid: int) -> None:
    while True:
        before = cpu_seconds([pid])
        await asyncio.sleep(QUIET_SECONDS)
        if cpu_seconds([pid]) - before < QUIET_CPU_SHARE * QUIET_SECONDS:
            return

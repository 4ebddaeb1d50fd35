"""What `unibus queue list` and an idle `unibus queue watch` cost, with a fleet's queues and after many jobs.

The machines' workers run one after another, each for all three commands. The watcher is measured after its first ping.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncGenerator
from functools import partial
from pathlib import Path

from bench.harness import MEGABYTE, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.commands import CommandLine
from bench.support.counters import children_cpu_seconds, cpu_seconds
from bench.testbed import Testbed
from unibus import Client, Message, Room, connect
from unibus._util.tasks import cancel_tasks
from unibus.client.room import open_queue_overview
from unibus.crypto.identity import IdentityKeys

COMMANDS = 3
BATCH = 100  # jobs that the worker claims at once


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    identity = IdentityKeys.from_secret(secrets.token_bytes(32))
    await testbed.sender.admin.add_user("watcher", identity.card())
    command = CommandLine(testbed.directory / "watcher", testbed.url, identity)
    alerts, single, fleet, busy = [await testbed.sender.create_room(name) for name in ("alerts", "1", "fleet", "busy")]
    for room in (alerts, single, fleet, busy):
        await room.add("watcher")
    await _run_jobs(single, 1)
    await _command_fleet(testbed, fleet, plan.machines)
    await _run_jobs(busy, plan.finished_jobs)

    for room, queues, label, target in (
        (fleet, plan.machines, f"{plan.machines} machines' queues", "<= 5"),
        (busy, 1, f"{plan.finished_jobs:,} finished jobs", "<= 10"),
    ):
        yield Case(
            (Metric(f"queue list, {label}: CPU", "s"),),
            (
                Variant("unibus", partial(_list_cpu, command, room, queues)),
                Variant("one job", partial(_list_cpu, command, single, 1), (target,)),
            ),
            timeout=120,
        )
        yield Case(
            (
                Metric(f"idle queue watch, {label}: CPU", "% of a core", "<= 2"),
                Metric(f"idle queue watch, {label}: memory", "MB", "<= 150"),
            ),
            (Variant("unibus", partial(_idle_watcher, command, room, alerts, plan.household_window)),),
            rounds=1,
            timeout=300,
        )


async def _do_nothing(_job: Message) -> None:
    pass


async def _wait_until_finished(room: Room, queues: int) -> None:
    overview = open_queue_overview(room)
    while True:
        await overview.refresh()
        summaries, _ = overview.summarize()
        if len(summaries) == queues and all(summary.age is None for summary in summaries):
            return
        await asyncio.sleep(1)


async def _run_jobs(room: Room, count: int) -> None:
    await asyncio.gather(*(room.send_nowait(b"") for _ in range(count)))
    worker = asyncio.create_task(room.queue("q").work(_do_nothing, concurrency=BATCH))
    try:
        await _wait_until_finished(room, 1)
    finally:
        await cancel_tasks(worker)


async def _command_fleet(testbed: Testbed, room: Room, machines: int) -> None:
    """Run each machine's worker in turn. Hundreds of workers at once would need a larger machine."""
    identities = {f"web-{number}": IdentityKeys.from_secret(secrets.token_bytes(32)) for number in range(machines)}
    for name, identity in identities.items():
        await testbed.sender.admin.add_user(name, identity.card())
        await room.add(name)
    for _ in range(COMMANDS):
        await room.send("uptime")
    for name, identity in identities.items():
        async with connect(testbed.url, identity) as client:
            await _obey(client, room.id, name)


async def _obey(client: Client, room_id: str, name: str) -> None:
    stop = asyncio.Event()
    commands = []

    async def run(command: Message) -> str:
        commands.append(command)
        if len(commands) == COMMANDS:
            stop.set()
        return "up 3 days"

    await (await client.room(room_id)).queue(name).work(run, stop=stop, since="start")


async def _list_cpu(command: CommandLine, room: Room, queues: int) -> Sample:
    before = children_cpu_seconds()
    await command.time("queue", "list", room.id, lines=queues)
    return (children_cpu_seconds() - before,)


async def _idle_watcher(command: CommandLine, room: Room, alerts: Room, seconds: float) -> Sample:
    async with command.running("queue", "watch", room.id, f"--alerts={alerts.id}") as watcher:
        async for message in alerts.messages():
            if message.alert and message.alert.expect:
                break
        started = time.monotonic()
        before = cpu_seconds([watcher.pid])
        await asyncio.sleep(seconds)
        share = 100 * (cpu_seconds([watcher.pid]) - before) / (time.monotonic() - started)
        status = await asyncio.to_thread(Path(f"/proc/{watcher.pid}/status").read_text)
    return share, 1024 * int(status.partition("VmRSS:")[2].split()[0]) / MEGABYTE

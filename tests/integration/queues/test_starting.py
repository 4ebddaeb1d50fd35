"""Where a worker starts to read, and how it continues after an outage or a restore."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.queues import Open, Recorder, forge, send_all, wait_for_jobs, wait_for_state, working
from unibus import Message, connect, sync
from unibus.client._queues import backlog
from unibus.client._queues.events import Update
from unibus.client._queues.log import QueueLog
from unibus.client.messages import iter_frame_messages
from unibus.errors import InvalidInputError, NotFoundError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


async def test_new_worker_reads_from_a_checkpoint(open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The backlog is larger than a worker's memory for it, and no single worker lives long enough for a checkpoint."""
    monkeypatch.setattr(backlog, "MAX_BYTES", 40_000)
    monkeypatch.setattr("unibus.client._queues.worker.CHECKPOINT_FRAMES", 20)
    room, handler, texts = await open_as(handle), Recorder(), ["fail", *map(str, range(150))]
    await send_all(room, texts)
    for text in texts[15::15]:
        stop = asyncio.Event()

        async def run_until(message: Message, text: str = text, stop: asyncio.Event = stop) -> None:
            if message.text == text:
                stop.set()
            await handler(message)

        await room.queue("q").work(run_until, attempts=1, stop=stop)
    assert handler.texts == texts
    applied, apply = [], QueueLog.apply

    def record(*arguments: Any) -> None:
        applied.append(arguments)
        apply(*arguments)

    monkeypatch.setattr(QueueLog, "apply", record)
    assert [job.state async for job in room.queue("q").jobs()] == ["failed"]
    assert len(applied) < 40


async def test_history_reads_trailing_claims_only_once(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    room, frames = await open_as(handle), list[object]()
    await room.send("job")
    for _ in range(30):
        await forge(room, Update(worker="w", lease=1))

    def record(*arguments: Any, **options: Any) -> Any:
        frames.append(arguments)
        return iter_frame_messages(*arguments, **options)

    monkeypatch.setattr("unibus.client._reading.reader.iter_frame_messages", record)
    assert [message.text for message in await room.history(1)] == ["job"]
    assert len(frames) == 31


async def test_since_applies_only_to_a_new_queue(open_as: Open, handle: str) -> None:
    room, handler = await open_as(handle), Recorder()
    await room.send("old")
    for text in ("one", "two"):
        async with working(room.queue("q"), handler, since="now"):
            await wait_for_jobs(room.queue("q"))
        await room.send(text)
    assert handler.texts == ["one"]


async def test_new_queue_runs_old_jobs_only_on_request(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.log.MAX_FIRST_JOB_AGE", 0)
    room, handler = await open_as(handle), Recorder()
    await room.send("old")
    for since in ("start", None):  # an existing queue needs no choice
        async with working(room.queue("q"), handler, since=since):
            await wait_for_jobs(room.queue("q"))
    with pytest.raises(InvalidInputError, match=r"queue 'typo' is new, .* pass --since start"):
        async with working(room.queue("typo"), handler):
            pass
    assert handler.texts == ["old"]


async def test_worker_survives_an_outage_and_a_restored_disk_snapshot(tmp_path: Path) -> None:
    """New jobs then get the positions of finished ones."""
    handler, data, snapshot = Recorder(), tmp_path / "data", tmp_path / "snapshot"
    with TemporaryBus(tmp_path) as bus:
        async with connect(profile=bus.profile("bob")) as client:
            room = await client.room("ops")
            async with working(room.queue("q"), handler):
                await asyncio.to_thread(bus.stop)
                shutil.copytree(data, snapshot)
                await asyncio.to_thread(bus.start)
                for number in range(5):
                    await room.send(f"lost {number}")
                await wait_for_jobs(room.queue("q"))
                lost = await room.queue("q").enqueue("followed")
                await wait_for_state(room.queue("q"), lost, "done")
                await asyncio.to_thread(bus.stop)
                lookup = asyncio.create_task(room.queue("q").job(lost))
                shutil.rmtree(data)
                snapshot.rename(data)
                await asyncio.to_thread(bus.start)
                await room.send("new")
                await handler.wait_for("new")
                with pytest.raises(NotFoundError):
                    await lookup


@pytest.mark.parametrize("lease", [3, pytest.param(10, marks=pytest.mark.slow)])
async def test_outage_costs_no_lease_no_attempt_and_no_second_run(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch, lease: float
) -> None:
    monkeypatch.setattr("unibus.client._queues.failures.OUTAGE_DELAY", 0)
    runs, is_down, is_back = list[str](), asyncio.Event(), asyncio.Event()

    async def handler(message: Message) -> str:
        runs.append(message.text)
        await (is_back if message.text == "long" else is_down).wait()
        if message.text == "sends":
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(message.reply("progress"))
        return message.text

    async with AsyncExitStack() as stack:
        clients = [connect(profile=bus.profile(handle), send_timeout=lease) for _ in range(2)]
        busy, idle = [(await (await stack.enter_async_context(item)).room(room.id)).queue("q") for item in clients]
        for text in ("long", "replies", "sends"):
            room.send(text)
        await stack.enter_async_context(working(busy, handler, concurrency=3, attempts=1, lease=lease))
        await wait_for_jobs(idle, ["running"] * 3)
        await stack.enter_async_context(working(idle, handler, attempts=1))
        await asyncio.to_thread(bus.stop)
        is_down.set()
        await asyncio.sleep(1.25 * lease)
        bus.start()  # a daemon ends with the thread that started it
        await wait_for_jobs(idle, ["running"])
        is_back.set()
        await wait_for_jobs(idle)
    assert (runs.count("long"), runs.count("replies"), runs.count("sends") > 1) == (1, 1, True)

"""A purge that has deleted a job's result, but not yet the job, never lets that job run again.

Likewise, an alert does not reopen when the purge has deleted only the reply that resolved it.
"""

import asyncio
import shutil
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing
from pathlib import Path

import pytest

from tests.support.builders import user
from tests.support.bus import RunningBus, run_bus
from tests.support.clients import BusEndpoint
from tests.support.health_checks import is_healthy, wait_for_health
from tests.support.migration import export
from tests.support.restore import restore_backdated
from unibus import Alert, Message, Room
from unibus._errors import BrokerUnavailableError
from unibus.client._queues.follower import MAX_READ_DELAY
from unibus.client._queues.log import QueueLog
from unibus.client._queues.state import QueueState
from unibus.model.subjects import STREAM
from unibus.server.broker.retention import enforcer
from unibus.server.broker.retention.marker_purge import PURGE_FILE
from unibus.server.store.jetstream import JetStream


async def read_texts(bus: BusEndpoint) -> list[str]:
    async with bus.connect_as("bob") as bob:
        room = await bob.room("jobs")
        assert not (await room.open_items()).alerts
        texts = [message.text async for message in room.messages("start", follow=False)]
        assert [message.text for message in await room.history()] == texts
        return texts


@pytest.fixture
async def bus(tmp_path: Path) -> AsyncIterator[RunningBus]:
    """A node whose purge failed after the first of two senders. The room no longer has a limit."""
    async with run_bus(tmp_path / "data", users=["ada", "bob"]) as bus:
        async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob:
            submitter = await ada.create_room("jobs")
            await submitter.add("bob")
            worker = await bob.room("jobs")
            for room, text in ((worker, "ready"), (submitter, "job"), (worker, "result")):
                await room.send(text)
            alert = await submitter.send(Alert("disk", status="firing"))
            await worker.send("resolved", reply_to=alert)
            await submitter.send("live")
        purge = JetStream.purge

        async def purge_and_fail(js: JetStream, stream: str, subject: str, before: int) -> int:
            await purge(js, stream, subject, before)
            raise BrokerUnavailableError

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(enforcer, "LARGE_STORE_BYTES", 0)
            patch.setattr(JetStream, "purge", purge_and_fail)
            await bus.node.broker.apply_retention(submitter.id, None, 1)
        assert (await bus.node.broker.messages.state()).messages == 3
        yield bus


async def test_running_node_hides_the_job_and_deletes_it_before_it_stops(bus: RunningBus) -> None:
    assert await read_texts(bus) == ["live"]
    await bus.stop()
    assert not (bus.data_dir / PURGE_FILE).exists()
    await bus.start()
    assert await read_texts(bus) == ["live"]


async def test_latest_hides_the_frames_of_an_unfinished_purge(bus: RunningBus) -> None:
    async with bus.connect_as("bob") as bob:
        room = await bob.room("jobs")
        live = (await room.latest())["ada"]
        await room.send("later")
        await bus.node.broker.supervisor.running().conns.js.delete_message(STREAM, live.position.sequence)
        assert list(await room.latest()) == ["bob"]  # ada's last stored frame is now her resolved alert


async def test_files_of_a_killed_node(bus: RunningBus, tmp_path: Path) -> None:
    killed = shutil.copytree(bus.data_dir, tmp_path / "killed", ignore=shutil.ignore_patterns(".*"))
    assert "start it, stop it, and try again" in (await export(killed, tmp_path / "export")).err
    async with run_bus(killed) as restarted:
        assert await read_texts(restarted) == ["live"]
        assert restarted.node.broker.status().data_loss is None
    assert (await export(killed, tmp_path / "export")).json[0]["messages"] == 1


async def test_backup(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada:
        await ada.admin.backup(tmp_path / "backup")
    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored", process=True) as restored:
        await wait_for_health(restored.daemon, is_healthy)
        assert await read_texts(restored) == ["live"]


async def fill(room: Room, megabytes: int) -> None:
    for _ in range(2 * megabytes):
        await room.send(bytes(500_000))


@pytest.mark.parametrize("large_store_bytes", [0, 2**40], ids=["by sender", "atomic"])
async def test_lagging_worker_does_not_repeat_a_job_whose_result_was_purged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, large_store_bytes: int
) -> None:
    """Bob has received the job, but flow control holds back ada's result until retention has deleted it."""
    monkeypatch.setattr(enforcer, "LARGE_STORE_BYTES", large_store_bytes)
    follow = QueueLog.follow
    has_frame = asyncio.Event()
    may_continue = asyncio.Event()
    runs: list[str] = []

    async def follow_late(queue: QueueLog, state: QueueState) -> AsyncGenerator[Iterable[Message]]:
        async with aclosing(follow(queue, state)) as frames:
            async for messages in frames:
                if queue.context.user == user("bob"):
                    has_frame.set()
                    await may_continue.wait()
                yield messages

    async def work_until(room: Room, last_job: str) -> None:
        stop = asyncio.Event()

        async def handle(job: Message) -> None:
            runs.append(job.text)
            if job.text == last_job:
                stop.set()

        await room.queue("q", workers=["ada", "bob"]).work(handle, since="start", allow=["ada"], stop=stop)

    monkeypatch.setattr(QueueLog, "follow", follow_late)
    async with (
        run_bus(tmp_path / "data", users=["ada", "bob"]) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("bob") as bob,
        asyncio.TaskGroup() as tasks,
    ):
        room = await ada.create_room("jobs")
        await room.add("bob")
        await room.set_retention(max_age=None, max_bytes=2**20)
        bobs_room = await bob.room("jobs")
        tasks.create_task(work_until(bobs_room, "second"))
        while not has_frame.is_set():
            await bobs_room.send("not a job")
        await room.send("first")
        await fill(bobs_room, 7)
        await work_until(room, "first")
        await fill(bobs_room, 2)
        while await bus.node.broker.apply_retention(room.id, None, 2**20):
            pass
        await asyncio.sleep(MAX_READ_DELAY)
        may_continue.set()
        await room.send("second")
    assert runs == ["first", "second"]

"""A purge that has deleted a job's result, but not yet the job, never lets anyone read that job."""

import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.clients import BusEndpoint
from tests.support.health_checks import is_healthy, wait_for_health
from tests.support.migration import export
from tests.support.restore import restore_backdated
from unibus._errors import BrokerUnavailableError
from unibus.server.broker.stream import retention
from unibus.server.broker.stream.sender_purge import PURGE_FILE
from unibus.server.store.jetstream import JetStream

pytestmark = pytest.mark.extended


async def read_texts(bus: BusEndpoint) -> list[str]:
    async with bus.connect_as("bob") as bob:
        room = await bob.room("jobs")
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
            for room, text in ((worker, "ready"), (submitter, "job"), (worker, "result"), (submitter, "live")):
                await room.send(text)
        purge = JetStream.purge

        async def purge_and_fail(js: JetStream, stream: str, subject: str, before: int) -> int:
            await purge(js, stream, subject, before)
            raise BrokerUnavailableError

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(retention, "LARGE_STORE_BYTES", 0)
            patch.setattr(JetStream, "purge", purge_and_fail)
            await bus.node.broker.apply_retention(submitter.id, None, 1)
        assert (await bus.node.broker.messages.state()).messages == 2
        yield bus


async def test_running_node_hides_the_job_and_deletes_it_before_it_stops(bus: RunningBus) -> None:
    assert await read_texts(bus) == ["live"]
    await bus.stop()
    assert not (bus.data_dir / PURGE_FILE).exists()
    await bus.start()
    assert await read_texts(bus) == ["live"]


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

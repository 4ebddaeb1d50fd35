"""Backups that leave out the messages of short-lived rooms, through a temporary mirror."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path

import pytest

from tests.integration.bus.backup.test_positions_after_loss import read, restore_and_start, send
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.clients import TIMEOUT
from tests.support.disk_damage import first_block, flip_bit
from tests.support.polling import eventually
from tests.support.restore import restore_backdated
from unibus import Client, Room
from unibus._errors import DataDamagedError
from unibus._util.tasks import cancel_tasks
from unibus.client._admin.admin import measure_backup_rooms
from unibus.errors import ConstraintError, ForbiddenError, QuotaExceededError, UnavailableError
from unibus.model.api.damage import Damage
from unibus.model.subjects import STREAM
from unibus.ops.backups.bus import BusBackup
from unibus.server.broker.consumers.listing import list_consumer_names
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.snapshots import mirror, snapshot
from unibus.server.broker.stream.frame_sizes import StoredFrame, find_first_after
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

DAY = 86_400


@pytest.fixture
async def bus(data_dir: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(data_dir, users=["ada", "bob"]) as bus:
        yield bus


async def create_room(client: Client, name: str, max_age: int = DAY) -> Room:
    room = await client.create_room(name)
    await room.set_retention(max_age=max_age, max_bytes=None)
    return room


async def back_up(bus: RunningBus, path: Path, *omitted: Room, user: str = "ada") -> Mapping[str, str]:
    backup = BusBackup(lambda: bus.connect_as(user), omitted=[room.id for room in omitted])
    return (await backup.save(path)).omitted


def list_streams(bus: RunningBus) -> list[str]:
    return [path.name for path in bus.data_dir.glob("nats/jetstream/CORE/streams/[A-Z]*")]


def run_while_mirrored(monkeypatch: pytest.MonkeyPatch, action: Callable[[], Awaitable[object]]) -> None:
    """Run `action` between the completion of the mirror and its snapshot."""
    save = snapshot.save

    async def act_and_save(conns: SystemConnections, path: Path, stream: str) -> StreamState:
        await action()
        return await save(conns, path, stream)

    monkeypatch.setattr(snapshot, "save", act_and_save)


async def find_first_frame(bus: RunningBus, room: Room) -> StoredFrame | None:
    return await find_first_after(bus.node.broker.supervisor.running().conns, room.id, 0)


async def test_every_room_works_after_a_restore(
    bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = tmp_path / "backup"
    (tmp_path / "manual").write_text("manual")
    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        chat = await ada.create_room("chat")
        await send(chat, "a")
        await ada.admin.backup(tmp_path / "earlier")
        await restore_and_start(bus, tmp_path / "earlier")  # so that numbers differ from sequences
        blob = await fleet.put_blob(tmp_path / "manual", "manual")
        reports = await send(fleet, "12")
        await send(chat, "bXY")
        kept = [message async for message in chat.messages("start", follow=False)]
        reports += await send(fleet, "34")
        await kept[2].delete()
        first_frame = await find_first_frame(bus, chat)
        run_while_mirrored(monkeypatch, kept[3].delete)

        assert await back_up(bus, backup, fleet) == {fleet.id: "fleet"}
        assert list_streams(bus) == [STREAM]
        await restore_and_start(bus, backup)

        restored = [message async for message in chat.messages("start", follow=False) if not message.deleted]
        assert [(it.text, it.position) for it in restored] == [(it.text, it.position) for it in kept[:2]]
        assert await find_first_frame(bus, chat) == first_frame  # with its time, from which the age limit counts

        async def is_erased() -> bool:
            return (await bus.node.broker.messages.state()).messages == 2

        await eventually(is_erased)
        assert [await read(fleet, since) for since in reports] == [("", 1)] * 4
        new = await send(fleet, "5") + await send(chat, "c")
        assert min(new) > max(reports)
        assert [await read(fleet, since) for since in reports] == [("5", 1)] * 4
        assert [item.id for item in await fleet.blobs()] == [blob.id]
        assert fleet.retention.max_age == DAY

    cli = CliUser(tmp_path / "home")
    omission = "leaves out the messages, waiting jobs and open alerts of fleet"
    assert omission in await asyncio.to_thread(cli.run_ok, "verify", str(backup))
    result = await asyncio.to_thread(cli.run, "--json", "restore", str(backup), "--data-dir=again")
    assert (result.json[0]["omitted_rooms"], omission in result.err) == ({fleet.id: "fleet"}, True)


async def test_all_rooms_can_be_left_out(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        old = await send(fleet, "12")
        await back_up(bus, tmp_path / "backup", fleet)
        await restore_and_start(bus, tmp_path / "backup")
        assert (await bus.node.broker.messages.state()).messages == 0
        await send(fleet, "3")
        assert [await read(fleet, since) for since in old] == [("3", 1)] * 2


async def test_single_node_with_the_kv_store(data_dir: Path, tmp_path: Path) -> None:
    async with run_bus(data_dir, "--store=kv", process=True) as bus:
        await eventually((data_dir / "bootstrap-token").exists)
        await bus.bootstrap()
        async with bus.connect_as("ada") as ada:
            fleet = await create_room(ada, "fleet")
            await send(fleet, "12")
            await send(await ada.create_room("chat"), "a")
        await back_up(bus, tmp_path / "backup", fleet)
    assert (await restore_backdated(tmp_path / "backup", tmp_path / "restored")).messages == 1


async def test_only_short_lived_rooms_are_offered_and_left_out(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob:
        fleet = await create_room(ada, "fleet", 31 * DAY)
        small = await create_room(ada, "small")
        longer = await create_room(ada, "longer", 31 * DAY + 1)
        for _ in range(20):
            await fleet.send(os.urandom(50_000))
            await small.send("hello")
            await longer.send("hello")
        await small.send(os.urandom(200_000))

        sizes = await measure_backup_rooms(ada.admin)
        assert sizes.short_lived.keys() == {fleet.id, small.id}
        assert sizes.short_lived[fleet.id] > 1_000_000 > 4 * sizes.short_lived[small.id] > 800_000
        assert 0 < sizes.other_bytes < 100_000
        with pytest.raises(ConstraintError, match="not short-lived"):
            await back_up(bus, tmp_path / "backup", fleet, longer)
        with pytest.raises(ForbiddenError):
            await measure_backup_rooms(bob.admin)
        with pytest.raises(ForbiddenError):
            await back_up(bus, tmp_path / "backup", fleet, user="bob")


async def test_large_message_after_a_silence_does_not_inflate_its_room(bus: RunningBus) -> None:
    async with bus.connect_as("ada") as ada:
        chat = await ada.create_room("chat")
        fleet = await create_room(ada, "fleet")
        await send(chat, "a" * 10)
        for _ in range(20):
            await fleet.send(os.urandom(50_000))
        await chat.send(os.urandom(200_000))
        sizes = await measure_backup_rooms(ada.admin)
        assert sizes.short_lived[fleet.id] > 1_000_000 > 4 * sizes.other_bytes


async def test_three_large_messages_do_not_inflate_their_room(bus: RunningBus) -> None:
    async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob:
        fleet = await create_room(ada, "fleet")
        hostile = await bob.create_room("hostile")
        for size in [100_000] * 2 + [1] * 100:
            await hostile.send(os.urandom(size))
        for _ in range(110):
            await fleet.send(os.urandom(20_000))
        await hostile.send(os.urandom(100_000))
        sizes = await measure_backup_rooms(ada.admin)
        assert sizes.short_lived[fleet.id] > 2_000_000 > 4 * sizes.other_bytes


async def test_room_with_mostly_small_messages_does_not_inflate_the_others(bus: RunningBus) -> None:
    async with bus.connect_as("ada") as ada:
        jobs = await create_room(ada, "jobs")
        chat = await ada.create_room("chat")
        for size in [200_000, 1, 1] * 6:
            await jobs.send(os.urandom(size))
            await chat.send("hello")
        sizes = await measure_backup_rooms(ada.admin)
        assert sizes.short_lived[jobs.id] > 1_000_000 > 10 * sizes.other_bytes


async def test_sender_who_outpaces_every_count_is_not_taken_for_damage(
    bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    count_frames = mirror._count_frames  # noqa: SLF001

    async def send_and_count(conns: SystemConnections, stream: str) -> Mapping[str, int]:
        if stream == STREAM:
            await chat.send("more")
        return await count_frames(conns, stream)

    monkeypatch.setattr(mirror, "_count_frames", send_and_count)
    monkeypatch.setattr(mirror, "BUSY_POLLS", 5)
    monkeypatch.setattr(mirror, "STALL_TIMEOUT", 20)
    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        chat = await ada.create_room("chat")
        await send(fleet, "123")
        assert await back_up(bus, tmp_path / "backup", fleet)


async def test_backup_ends_while_a_kept_room_is_busy(bus: RunningBus, tmp_path: Path) -> None:
    async def keep_sending() -> None:
        while True:
            await chat.send("more")

    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        chat = await ada.create_room("chat")
        sender = asyncio.create_task(keep_sending())
        await send(fleet, "123")
        assert await back_up(bus, tmp_path / "backup", fleet)
        assert not sender.done()
        await cancel_tasks(sender)


async def test_mirror_is_paused_for_the_senders(
    bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pause = mirror._pause  # noqa: SLF001
    copied: list[object] = []

    async def send_during_pause(conns: SystemConnections, seconds: float) -> None:
        monkeypatch.setattr(mirror, "_pause", pause)
        paused = asyncio.create_task(pause(conns, TIMEOUT))

        async def is_paused() -> bool:
            return bool((await conns.js.consumer_info(STREAM, mirror.MIRROR)).paused)

        await eventually(is_paused)
        receipt = await chat.send("during the pause")
        copied.append(await conns.js.get_message(mirror.MIRROR, sequence=receipt.sequence))
        await cancel_tasks(paused)
        await pause(conns, seconds)

    async def lack_first_count(conns: SystemConnections, stream: str) -> Mapping[str, int]:
        return {} if stream == mirror.MIRROR and not copied else await count_frames(conns, stream)

    count_frames = mirror._count_frames  # noqa: SLF001
    monkeypatch.setattr(mirror, "_count_frames", lack_first_count)
    monkeypatch.setattr(mirror, "_pause", send_during_pause)
    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        chat = await ada.create_room("chat")
        await send(chat, "a")
        await back_up(bus, tmp_path / "backup", fleet)
    assert copied == [None]
    assert mirror.MIRROR not in await list_consumer_names(bus.node.broker.supervisor.running().conns)
    assert (await restore_backdated(tmp_path / "backup", tmp_path / "restored")).messages == 2


async def test_known_damage_in_messages_is_not_cleared(bus: RunningBus, tmp_path: Path) -> None:
    damage = bus.node.state.damage
    damage.report(Damage(kind="messages", detail="a report cannot be read"))
    damage.report(Damage(kind="database", detail="repaired since"))
    async with bus.connect_as("ada") as ada:
        await back_up(bus, tmp_path / "partial", await create_room(ada, "fleet"))
        assert "(messages: 1)" in str(damage.summary)
        await back_up(bus, tmp_path / "complete")
        assert damage.summary is None


async def test_damaged_frame_in_a_kept_room_fails_the_backup(
    data_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Scrubber, "run", lambda *_: asyncio.Event().wait())
    monkeypatch.setattr(mirror, "STALL_TIMEOUT", 1.0)
    async with run_bus(data_dir, users=["ada"]) as bus, bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        await send(await ada.create_room("chat"), "abcde")
        await bus.stop()
        flip_bit(first_block(data_dir, "messages"), occurrence=2)
        await bus.start()
        with pytest.raises(DataDamagedError, match="1 stored frame cannot be read"):
            await back_up(bus, tmp_path / "backup", fleet)
        assert list_streams(bus) == [STREAM]


async def test_mirror_stays_within_the_storage_limit(data_dir: Path, tmp_path: Path) -> None:
    flags = ["--nats-max-store=64M", "--write-rate-per-user=0"]
    async with run_bus(data_dir, *flags, users=["ada"], process=True) as bus, bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        chat = await ada.create_room("chat")
        for _ in range(30):
            await chat.send(os.urandom(900_000))
        with pytest.raises(QuotaExceededError, match="--nats-max-store"):
            await back_up(bus, tmp_path / "backup", fleet)
        assert list_streams(bus) == [STREAM]


async def test_no_mirror_outlives_a_crash(bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    supervisor = bus.node.broker.supervisor

    async def crash() -> None:
        await supervisor.backend.kill()
        streams.extend(list_streams(bus))

    streams: list[str] = []
    run_while_mirrored(monkeypatch, crash)
    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        await send(await ada.create_room("chat"), "abc")
        with pytest.raises(UnavailableError):
            await back_up(bus, tmp_path / "backup", fleet)
    assert mirror.MIRROR in streams
    await eventually(lambda: supervisor.restarts and not supervisor.down_reason)
    assert list_streams(bus) == [STREAM]
    assert mirror.MIRROR not in await list_consumer_names(supervisor.running().conns)


async def test_mirror_that_a_power_cut_has_damaged_brings_no_message_back(
    bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """nats-server does not load a stream without its settings, but gives its blocks to the next stream of that name."""
    directory = bus.data_dir / "nats/jetstream/CORE/streams" / mirror.MIRROR

    async def copy_mirror() -> None:
        await eventually(lambda: (directory / "msgs/1.blk").stat().st_size)
        shutil.copytree(directory, tmp_path / "mirror")

    async with bus.connect_as("ada") as ada:
        fleet = await create_room(ada, "fleet")
        chat = await ada.create_room("chat")
        await send(chat, "abc")
        with monkeypatch.context() as patch:
            run_while_mirrored(patch, copy_mirror)
            await back_up(bus, tmp_path / "first", fleet)
        await bus.node.broker.messages.purge_room(chat.id)
        await send(chat, "d")

    await bus.stop()
    (tmp_path / "mirror/meta.inf").write_bytes(b"")
    shutil.copytree(tmp_path / "mirror", directory)
    await bus.start()
    streams = list_streams(bus)
    await back_up(bus, tmp_path / "second", fleet)
    restored = await restore_backdated(tmp_path / "second", tmp_path / "restored")
    assert (streams, restored.messages) == ([STREAM], 1)

"""A nats-server that reads a large store slowly is not restarted, and idle readers do not make it read."""

import asyncio
import secrets
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, suppress
from datetime import UTC, datetime
from pathlib import Path

import nats.errors
import pytest

from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    can_connect,
)
from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.clients import tail
from tests.support.internals import context_of
from tests.support.polling import eventually
from tests.system.disk.large_store import (
    BLOCKS,
    FRAME_BYTES,
    FRAMES_PER_BLOCK,
    MIDDLE_FRAME,
    LargeStore,
    fill_store,
    hold_keeper,
    run_broker,
    slow_reads,
    start_counting_blocks,
    trace_blocks,
)
from unibus import Position, connect
from unibus._util.tasks import cancel_tasks
from unibus.cli.node.health import summary_rows
from unibus.client._reading import inbox
from unibus.client._reading.delivery import IDLE_TIMEOUT
from unibus.crypto.encoding import dump_json
from unibus.errors import UnavailableError
from unibus.model import subjects
from unibus.model.api.health import HealthReason
from unibus.server.broker import lost_replies, system_connections
from unibus.server.broker.consumers import deleter, manager, seek
from unibus.server.broker.consumers.listing import list_consumer_names
from unibus.server.broker.filestore import block_files
from unibus.server.broker.indexes import keeper, loading_gate
from unibus.server.broker.process import write_errors
from unibus.server.broker.scrub import inspection
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.session import monitor, stall
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.stream import frame_sizes, rooms_stream

MIDDLE_MESSAGE = Position(MIDDLE_FRAME, 0)


@pytest.fixture(scope="module", autouse=True)
def cold_start() -> Iterator[None]:
    """Keep a restarted nats-server from reading its blocks, as if they were old and had been scrubbed long ago.

    No indexes are kept, as after a failure of the keeper.
    """
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(rooms_stream, "DUPLICATE_WINDOW", 1)
        monkeypatch.setattr(Scrubber, "run", lambda *_: asyncio.Event().wait())
        monkeypatch.setattr(keeper, "list_blocks", lambda _: {})
        yield


@pytest.fixture
def short_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(monitor, "POLL_INTERVAL", 0.1)
    monkeypatch.setattr(stall, "UNRESPONSIVE_TIMEOUT", 3.0)
    monkeypatch.setattr(system_connections, "JETSTREAM_TIMEOUT", 1.0)
    monkeypatch.setattr(manager, "CREATE_TIMEOUT", 1.0)
    monkeypatch.setattr(lost_replies, "REPLY_LIFETIME", 0.1)
    monkeypatch.setattr(lost_replies, "POLL_INTERVAL", 0.1)


@pytest.fixture(scope="module")
def store_template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    data_dir = tmp_path_factory.mktemp("store")
    asyncio.run(fill_store(data_dir))
    time.sleep(rooms_stream.DUPLICATE_WINDOW)
    return data_dir


@pytest.fixture
async def store(store_template: Path, tmp_path: Path) -> AsyncIterator[LargeStore]:
    data_dir = shutil.copytree(store_template, tmp_path / "data")
    async with run_broker(data_dir) as store:
        yield store
    shutil.rmtree(data_dir)


async def count_frames(store: LargeStore) -> int:
    listing = await store.session.conns.js.list_subjects(subjects.STREAM, subjects.room_messages(ROOM))
    return sum(listing.counts.values())


@pytest.mark.usefixtures("short_deadlines")
async def test_long_purge_is_reported_and_finishes(store: LargeStore) -> None:
    first = await frame_sizes.find_first_after(store.session.conns, ROOM, 0)
    assert first is not None
    async with slow_reads(store.data_dir, 0.8), store.sending():
        purge = asyncio.create_task(store.session.retention.apply(ROOM, 0, None, first.stored_at + 0.001))
        await store.log.wait_for("nats-server is stalled")
        status = store.broker.status()
        assert status.ready
        assert status.reasons == [HealthReason(stall.STALLED, "overloaded")]
        await purge
    await eventually(lambda: not store.broker.status().reasons)
    assert await count_frames(store) == 2
    assert store.broker.status().restarts == 0


@pytest.mark.usefixtures("short_deadlines")
async def test_hung_read_is_restarted_despite_heavy_traffic(store: LargeStore) -> None:
    session = store.session

    async def flood() -> None:
        while not session.scope.failed.done():
            with suppress(nats.errors.Error):
                await session.conns.core.publish("nobody", bytes(FRAME_BYTES))
            await asyncio.sleep(0.05)

    async with slow_reads(store.data_dir, 1000), store.sending():
        await store.lock_store()
        await asyncio.wait_for(flood(), 30)
    await store.log.wait_for("nats-server restarted")
    assert "nats-server is stalled" not in [entry["event"] for entry in store.log.entries]


@pytest.fixture
def frequent_write_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_errors, "UNPROMPTED_INTERVAL", 0)


@pytest.mark.usefixtures("frequent_write_checks")
async def test_removal_during_a_stall_does_not_kill(store: LargeStore) -> None:
    member = store.member(ROOM)
    async with store.connect(member) as connection, slow_reads(store.data_dir, 1000), store.sending():
        await store.lock_store()
        await asyncio.sleep(write_errors.POLL_INTERVAL + 1)
        del store.policy.rooms[member.user]
        await store.broker.disconnect(member.user)
        await connection.closed.wait()
        assert not store.session.scope.failed.done()
    assert store.broker.status().restarts == 0


async def remove_during_creation(store: LargeStore, stall_seconds: float) -> None:
    """Remove a reader while their consumer's creation reads `BLOCKS` blocks, and expect that no consumer remains."""
    member = store.member(ROOM, OTHER_ROOM)
    count_blocks = start_counting_blocks(store.data_dir)
    block_seconds = stall_seconds / (BLOCKS - 1)
    # nats-server caches a block for 10 s. If reading the newest block took longer, every write would read it again.
    slow_disk = slow_reads(store.data_dir, block_seconds, skip_last=True)
    async with store.connect(member) as connection, slow_disk, store.sending():
        opening = asyncio.create_task(connection.read(after=MIDDLE_FRAME))
        await eventually(lambda: count_blocks() >= 1, timeout=stall_seconds + 20)
        store.policy.rooms[member.user] = {OTHER_ROOM}
        await store.broker.revoke_room(member.user, ROOM)
        await connection.closed.wait()
        await cancel_tasks(opening)
        await eventually(lambda: can_connect(store, member), timeout=2 * stall_seconds + 20)
        assert count_blocks() >= BLOCKS - 1, "the member could log in before the creation had ended"
    assert await list_consumer_names(store.session.conns) == set()
    assert store.broker.status().restarts == 0


@pytest.mark.usefixtures("short_deadlines")
async def test_removal_during_a_slow_creation_leaves_no_consumer(store: LargeStore) -> None:
    await remove_during_creation(store, 8)


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_removal_during_a_creation_of_over_two_minutes(store: LargeStore) -> None:
    await remove_during_creation(store, 130)


@pytest.mark.slow
@pytest.mark.timeout(600)
async def test_reader_is_served_although_nats_server_drops_its_reply(store: LargeStore) -> None:
    """nats-server drops every reply that takes more than four minutes."""
    member = store.member(ROOM)
    creations = await store.session.conns.core.subscribe("$JS.API.CONSUMER.CREATE.>")
    replies: asyncio.Queue[bytes] = asyncio.Queue()
    request = {"room": ROOM, "token": secrets.token_urlsafe(16), "after": MIDDLE_FRAME}
    async with slow_reads(store.data_dir, 260 / (BLOCKS - 1), skip_last=True):
        await store.session.consumers.request(member.user, dump_json(request), replies.put)
        assert await replies.get() == dump_json({"after": MIDDLE_FRAME})
    assert creations.pending_msgs == 2, "nats-server no longer drops slow replies"
    assert await list_consumer_names(store.session.conns) == {request["token"]}
    assert store.broker.status().restarts == 0


@pytest.mark.usefixtures("short_deadlines")
async def test_reply_does_not_count_as_lost_while_its_request_runs(store: LargeStore) -> None:
    async with slow_reads(store.data_dir, 0.2):
        assert await frame_sizes.count_after(store.session.conns, ROOM, MIDDLE_FRAME) == 1


async def test_creation_that_outlasts_its_timeout_ends_the_session(
    store: LargeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the consumer could appear after its deletion."""
    monkeypatch.setattr(system_connections.SystemConnections, "scan_timeout", lambda *_: 2.0)
    async with store.connect(store.member(ROOM)) as connection, slow_reads(store.data_dir, 0.6):
        opening = asyncio.create_task(connection.read(after=MIDDLE_FRAME))
        await store.log.wait_for("nats-server is down", reason="nats-server did not create a consumer within 2 s")
        await cancel_tasks(opening)
    await store.log.wait_for("nats-server restarted")


async def test_retries_do_not_start_more_scans(store: LargeStore) -> None:
    member = store.member(ROOM)
    creations = await store.session.conns.core.subscribe("$JS.API.CONSUMER.CREATE.>")
    async with store.connect(member) as connection:
        requests = []
        previous = None
        async with slow_reads(store.data_dir, 1):
            for _ in range(3):
                token = secrets.token_urlsafe(16)
                request = {"room": ROOM, "token": token, "after": MIDDLE_FRAME, "replaces": previous}
                requests.append(asyncio.create_task(connection.request_delivery(request)))
                previous = token
                await asyncio.sleep(deleter.DELETE_TIMEOUT + 0.5)
            assert creations.pending_msgs == 1
        *_, response = await asyncio.gather(*requests)
    assert response == {"after": MIDDLE_FRAME}


async def scrub(store: LargeStore) -> None:
    conns = store.session.conns
    stream = await inspection.describe(conns, subjects.STREAM, store.session.monitor.name)
    assert stream is not None
    assert (await inspection.inspect(conns, stream, stream.cluster.leader)).intact


async def export(store: LargeStore) -> None:
    await store.broker.messages.snapshot(store.data_dir.with_name("snapshot"))


async def measure_frames(store: LargeStore) -> None:
    assert len(await frame_sizes.scan_frames_after(store.session.conns, ROOM, 0)) == 3


@pytest.mark.parametrize("work", [scrub, export, measure_frames])
async def test_work_survives_a_long_read(
    store: LargeStore, monkeypatch: pytest.MonkeyPatch, work: Callable[[LargeStore], Awaitable[None]]
) -> None:
    monkeypatch.setattr(inspection, "_READ_TIMEOUT", 0.1)
    monkeypatch.setattr(snapshot, "CHUNK_TIMEOUT", 0.1)
    monkeypatch.setattr(frame_sizes, "_IDLE_TIMEOUT", 0.5)
    async with slow_reads(store.data_dir, 0.15):
        await work(store)


async def fill_bus(data_dir: Path) -> None:
    async with run_bus(data_dir, users=["ada"]) as bus, bus.connect_as("ada") as ada:
        quiet = await ada.create_room("quiet")
        busy = await ada.create_room("busy")
        await quiet.send("first")
        for _ in range(BLOCKS * FRAMES_PER_BLOCK):
            await busy.send(bytes(FRAME_BYTES))
        await quiet.send("middle")
        for _ in range(BLOCKS * FRAMES_PER_BLOCK):
            await busy.send(bytes(FRAME_BYTES))


@pytest.fixture(scope="module")
def bus_template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    data_dir = tmp_path_factory.mktemp("bus") / "data"
    asyncio.run(fill_bus(data_dir))
    time.sleep(rooms_stream.DUPLICATE_WINDOW)
    return data_dir


@pytest.fixture
async def bus(bus_template: Path, tmp_path: Path) -> AsyncIterator[RunningBus]:
    """A bus whose room "quiet" has two messages: one at the start of the store, and one at `MIDDLE_MESSAGE`."""
    data_dir = shutil.copytree(bus_template, tmp_path / "data")
    async with run_bus(data_dir) as bus:
        yield bus
    shutil.rmtree(data_dir)


async def restart(bus: RunningBus) -> None:
    await bus.stop()
    await asyncio.sleep(rooms_stream.DUPLICATE_WINDOW)
    await bus.start()


async def send(bus: RunningBus, text: str) -> None:
    async with bus.connect_as("ada") as ada:
        await (await ada.room("quiet")).send(text)


async def test_idle_readers_resume_without_a_scan(bus: RunningBus, tmp_path: Path) -> None:
    async def read_durably() -> list[str]:
        async with bus.connect_as("ada", tmp_path / "state.json") as client:
            room = await client.room("quiet")
            return [message.text async for message in room.messages("start", follow=False, durable="bot")]

    assert await read_durably() == ["first", "middle"]
    async with bus.connect_as("ada") as ada, aclosing((await ada.room("quiet")).messages("start")) as messages:
        assert [(await anext(messages)).text for _ in range(2)] == ["first", "middle"]
        await restart(bus)
        count_blocks = start_counting_blocks(bus.data_dir)
        next_message = asyncio.ensure_future(anext(messages))
        await eventually(lambda: list_consumer_names(bus.node.broker.supervisor.running().conns))
        assert await read_durably() == []
        blocks = count_blocks()
        await send(bus, "new")
        assert (await next_message).text == "new"
    assert blocks <= 2
    assert await read_durably() == ["new"]


async def test_follower_waits_for_its_first_request(bus: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    # The first frame can overtake the reply, and then uses up one idle period of this timeout.
    monkeypatch.setattr(inbox, "REPLY_TIMEOUT", IDLE_TIMEOUT + 1)
    await send(bus, "new")
    creations = await bus.node.broker.supervisor.running().conns.core.subscribe("$JS.API.CONSUMER.CREATE.>")
    async with bus.connect_as("ada") as ada, slow_reads(bus.data_dir, 1):
        room = await ada.room("quiet")
        assert [message.text async for message in room.messages(MIDDLE_MESSAGE, limit=1)] == ["new"]
    assert creations.pending_msgs == 1


@pytest.mark.slow
async def test_client_does_not_leave_a_busy_node(bus: RunningBus) -> None:
    """In a cluster, the client's sends time out during the stall that its own reader waits for."""
    await send(bus, "new")
    creations = await bus.node.broker.supervisor.running().conns.core.subscribe("$JS.API.CONSUMER.CREATE.>")
    urls = f"{bus.url},{bus.url.replace('127.0.0.1', 'localhost')}"
    async with connect(urls, identity("ada")) as ada, slow_reads(bus.data_dir, 1.5):
        room = await ada.room("quiet")
        async with aclosing(room.messages(MIDDLE_MESSAGE)) as messages:
            next_message = asyncio.ensure_future(anext(messages))
            while not next_message.done():
                context_of(ada).connections.probe_connection()  # as after a timeout
                await asyncio.wait([next_message], timeout=1)
    assert next_message.result().text == "new"
    assert creations.pending_msgs == 1


async def test_timeouts_say_that_the_node_is_busy(bus: RunningBus) -> None:
    await send(bus, "new")
    async with connect(bus.url, identity("ada"), timeout=3, send_timeout=3) as ada, slow_reads(bus.data_dir, 2):
        room = await ada.room("quiet")
        with pytest.raises(UnavailableError, match=r"the node is busy.*try again") as read_error:
            await anext(room.messages(MIDDLE_MESSAGE, follow=False))
        with pytest.raises(UnavailableError, match=r"may .*stored"):
            await room.send("late")
    assert read_error.value.code == "broker-unavailable"


async def test_reader_waits_for_the_loading_or_says_why_it_gives_up(
    bus: RunningBus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keeper, "list_blocks", block_files.list_blocks)
    monkeypatch.setattr(loading_gate, "MAX_UNGATED_BYTES", 0)
    run_keeper = keeper.IndexKeeper.run
    monkeypatch.setattr(keeper.IndexKeeper, "run", lambda _: asyncio.sleep(0))
    await restart(bus)
    health = await bus.node.health.report()
    assert health.status == "ok"
    assert dict(summary_rows(health))["history"].startswith("loading, 0 bytes of")

    async with connect(bus.url, identity("ada"), timeout=2) as ada, tail(await ada.room("quiet")) as follower:
        room = await ada.room("quiet")
        await room.send("new")
        with pytest.raises(UnavailableError, match="the node is loading its message history"):
            await room.history()
        assert follower.texts == []

        session = bus.node.broker.supervisor.running()
        assert session.index_keeper is not None
        session.scope.tasks.spawn(run_keeper(session.index_keeper), "index keeper")
        assert await follower.wait_for(3) == ["first", "middle", "new"]


async def test_deleted_last_message_causes_no_scan_during_the_loading(
    bus: RunningBus, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with bus.connect_as("ada") as ada:
        room = await ada.room("quiet")
        await room.delete_message((await room.frame_messages(await room.send("regretted")))[0])
        assert (await room.latest())["ada"].text == "middle"
    monkeypatch.setattr(keeper, "list_blocks", block_files.list_blocks)
    with hold_keeper(monkeypatch):
        await restart(bus)
        index_keeper = bus.node.broker.supervisor.running().index_keeper
        assert index_keeper is not None
        await eventually(lambda: index_keeper.total_bytes - index_keeper.unloaded_bytes > 20_000_000)
        count_blocks = start_counting_blocks(bus.data_dir)

        async with connect(bus.url, identity("ada"), timeout=1) as ada:
            room = await ada.room("quiet")
            for read in (room.history, room.latest, ada.admin.room_usage):
                with pytest.raises(UnavailableError, match="the node is loading its message history"):
                    await read()
            assert (await (await ada.room("busy")).latest()).keys() == {"ada"}

            # The pager and the gateway read like this, to learn that the node serves a room.
            since = datetime.now(UTC)
            assert [message async for message in room.messages("now", follow=False)] == []
            assert [message async for message in room.messages(since, follow=False)] == []
            await room.send("new")
            assert [message.text async for message in room.messages(since, follow=False)] == ["new"]
        assert count_blocks() <= 2


async def test_unreadable_block_is_not_taken_for_an_empty_room(bus: RunningBus) -> None:
    conns = bus.node.broker.supervisor.running().conns
    async with bus.connect_as("ada") as ada:
        room = (await ada.room("quiet")).id
    async with trace_blocks(bus.data_dir, "--trace=openat", "--inject=openat:error=EMFILE"):
        assert await frame_sizes.find_newest(conns, room) is None
        assert await seek.has_frames_after(conns, room, 1)
    assert not await seek.has_frames_after(conns, OTHER_ROOM, 1)

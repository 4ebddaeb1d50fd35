"""The node keeps the indexes of its blocks, so that reading a quiet room does not read the whole store."""

import asyncio
import shutil
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from pathlib import Path

import pytest

from tests.support.broker.harness import OTHER_ROOM, ROOM, MemberConnection, SettableClock
from tests.support.polling import eventually
from tests.system.disk.large_store import (
    BLOCKS,
    MIDDLE_FRAME,
    LargeStore,
    fill_store,
    hold_keeper,
    run_broker,
    start_counting_blocks,
)
from unibus._errors import BrokerUnavailableError
from unibus.model import subjects
from unibus.model.api.health import IndexStatus
from unibus.server.broker.filestore import block_table
from unibus.server.broker.filestore.block_table import INDEX_LIFETIME
from unibus.server.broker.indexes import keeper, loading_gate
from unibus.server.broker.retention.marker_purge import PURGE_FILE
from unibus.server.broker.retention.sender_purge import UnfinishedPurge
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.stream import rooms_stream

LAST_FRAME = 2 * MIDDLE_FRAME - 1
YOUNG_ROOM = "y" * len(ROOM)
MAX_BLOCKS_READ = 4
"""The blocks with the room's frames, and the oldest block, whose index nats-server does not renew on request."""


@pytest.fixture(scope="module", autouse=True)
def cold_start() -> Iterator[None]:
    """Keep a restarted nats-server from reading its blocks for other reasons."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(rooms_stream, "DUPLICATE_WINDOW", 1)
        monkeypatch.setattr(Scrubber, "run", lambda *_: asyncio.Event().wait())
        yield


@pytest.fixture(scope="module")
def store_template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    data_dir = tmp_path_factory.mktemp("store")
    asyncio.run(fill_store(data_dir))
    time.sleep(rooms_stream.DUPLICATE_WINDOW)
    return data_dir


@pytest.fixture
def data_dir(store_template: Path, tmp_path: Path) -> Iterator[Path]:
    yield shutil.copytree(store_template, tmp_path / "data")
    shutil.rmtree(tmp_path / "data")


@pytest.fixture
def resume(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    with hold_keeper(monkeypatch) as event:
        yield event


@pytest.fixture
async def loading(data_dir: Path, resume: threading.Event) -> AsyncIterator[LargeStore]:
    async with run_broker(data_dir) as store:
        await eventually(lambda: get_status(store).loaded_bytes > 20_000_000)
        yield store
        resume.set()


def get_status(store: LargeStore) -> IndexStatus:
    status = store.broker.status().indexes
    assert status is not None
    return status


async def wait_loaded(store: LargeStore) -> None:
    await eventually(lambda: get_status(store).loaded_bytes == get_status(store).total_bytes)


async def count_blocks_for_a_reader(store: LargeStore) -> int:
    """Read the quiet room from the middle of the store, and return the number of blocks that nats-server has read."""
    count_blocks = start_counting_blocks(store.data_dir)
    async with store.connect(store.member(ROOM)) as connection:
        delivery = await connection.read(after=MIDDLE_FRAME - 1)
        assert [(await delivery.next()).metadata.sequence.stream for _ in range(2)] == [MIDDLE_FRAME, LAST_FRAME]
    return count_blocks()


async def is_refused(connection: MemberConnection, room: str, **request: object) -> bool:
    response = await connection.request_delivery({"room": room, "token": f"{time.monotonic_ns():022}", **request})
    assert "after" in response or "the node is loading its message history" in str(response), response
    return "after" not in response


async def is_lookup_refused(lookup: Awaitable[object]) -> bool:
    try:
        await lookup
    except BrokerUnavailableError as error:
        if "the node is loading its message history" not in error.message:
            raise
        return True
    return False


async def count_frames(store: LargeStore) -> int:
    listing = await store.session.conns.js.list_subjects(subjects.STREAM, subjects.room_messages(ROOM))
    return sum(listing.counts.values())


async def test_reader_skips_the_blocks_of_other_rooms(data_dir: Path) -> None:
    async with run_broker(data_dir) as store:
        await wait_loaded(store)
        assert await count_blocks_for_a_reader(store) <= MAX_BLOCKS_READ
        assert not get_status(store).loading


@pytest.mark.slow
@pytest.mark.timeout(600)
async def test_nats_server_keeps_an_index_for_as_long_as_the_keeper_expects(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If this fails after an upgrade of nats-server, check `INDEX_LIFETIME` and what a direct get does to an index."""
    monkeypatch.setattr(keeper, "ROUND_INTERVAL", INDEX_LIFETIME - 10)
    async with run_broker(data_dir) as store:
        await wait_loaded(store)
        count_blocks = start_counting_blocks(data_dir)
        await asyncio.sleep(1.5 * INDEX_LIFETIME)
        assert count_blocks() == 0
        monkeypatch.setattr(keeper, "list_blocks", lambda _: {})  # from now on, nothing is renewed
        assert await count_blocks_for_a_reader(store) <= MAX_BLOCKS_READ

        await asyncio.sleep(INDEX_LIFETIME + 15)
        assert await count_blocks_for_a_reader(store) >= BLOCKS


async def test_small_store_costs_no_request(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "MIN_STORE_BYTES", 1 << 30)
    async with run_broker(data_dir) as store:
        assert await count_blocks_for_a_reader(store) >= BLOCKS
        assert store.broker.status().indexes is None


async def test_only_readers_of_unloaded_history_wait(loading: LargeStore, resume: threading.Event) -> None:
    status = loading.broker.status()
    assert get_status(loading).loading
    assert status.ready
    assert not status.reasons
    count_blocks = start_counting_blocks(loading.data_dir)
    async with loading.connect(loading.member(ROOM, OTHER_ROOM, YOUNG_ROOM)) as connection:
        assert await is_refused(connection, ROOM, after=0)
        assert await is_refused(connection, ROOM, after=MIDDLE_FRAME)
        assert await is_refused(connection, ROOM, rewind={"frames": 3, "bytes": 1 << 20})
        assert not await is_refused(connection, OTHER_ROOM, after=LAST_FRAME - 3)
        assert not await is_refused(connection, YOUNG_ROOM, after=MIDDLE_FRAME)

        follower = await connection.read(after=None)
        await connection.publish(data=b"new")
        assert await follower.bodies(1) == [b"new"]
        await connection.publish(YOUNG_ROOM, b"young")
        assert not await is_refused(connection, YOUNG_ROOM, rewind={"frames": 20, "bytes": 1 << 20})
        for after in (0, 1, MIDDLE_FRAME):
            assert await (await connection.read(YOUNG_ROOM, after)).bodies(1) == [b"young"]
        assert count_blocks() <= MAX_BLOCKS_READ

        resume.set()
        await wait_loaded(loading)
        assert len(await (await connection.read(after=0)).bodies(4)) == 4


@pytest.mark.parametrize("erased", [1, LAST_FRAME], ids=["first frame", "last frame"])
async def test_room_with_an_erased_frame_waits_instead_of_searching(
    data_dir: Path, request: pytest.FixtureRequest, erased: int
) -> None:
    """nats-server would search from the erased frame to the room's frame in the middle of the store."""
    async with run_broker(data_dir) as store:
        js = store.session.conns.js
        (subject,) = (await js.list_subjects(subjects.STREAM, subjects.room_messages(ROOM))).counts
        sender = subject.rpartition(".")[2]
        await js.delete_message(subjects.STREAM, erased, erase=True)

    resume = request.getfixturevalue("resume")
    async with run_broker(data_dir) as store, store.connect(store.member(ROOM)) as connection:
        store.policy.erased_senders[ROOM] = {sender}
        await eventually(lambda: get_status(store).loaded_bytes > 20_000_000)
        count_blocks = start_counting_blocks(data_dir)
        must_wait = erased == LAST_FRAME
        assert await is_refused(connection, ROOM, after=0)
        assert await is_refused(connection, ROOM, after=MIDDLE_FRAME)
        assert await is_refused(connection, ROOM, after=MIDDLE_FRAME, last=True)
        assert await is_refused(connection, ROOM, rewind={"frames": 1, "bytes": 1 << 20}) or not must_wait
        assert not await is_refused(connection, ROOM, last=True)
        assert not await is_refused(connection, ROOM, time=round(time.time() * 1000))
        assert await is_lookup_refused(store.broker.read_latest(sender, ROOM, [sender])) == must_wait
        assert await is_lookup_refused(store.broker.messages.measure_room(ROOM)) == must_wait
        assert await store.broker.read_latest(sender, ROOM, [connection.member.user, sender]) == ([], 1)

        follower = await connection.read(after=LAST_FRAME)
        await connection.publish(data=b"new")
        assert await follower.bodies(1) == [b"new"]
        delivery_request = {"room": ROOM, "token": "t" * 22, "after": LAST_FRAME, "last": True}
        assert (await connection.request_delivery(delivery_request))["last"] == LAST_FRAME + 1
        assert count_blocks() <= MAX_BLOCKS_READ

        resume.set()
        await wait_loaded(store)
        frames, _ = await store.broker.read_latest(sender, ROOM, [sender])
        assert [frame.number for frame in frames] == [MIDDLE_FRAME if must_wait else LAST_FRAME]


async def test_store_up_to_the_limit_refuses_no_reader(loading: LargeStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading_gate, "MAX_UNGATED_BYTES", get_status(loading).total_bytes)
    assert await count_blocks_for_a_reader(loading) > MAX_BLOCKS_READ


async def test_revocation_does_not_wait_for_the_keeper(loading: LargeStore) -> None:
    member = loading.member(ROOM)
    async with loading.connect(member) as connection:
        await connection.read(after=None)
        await loading.broker.disconnect(member.user)
        await connection.closed.wait()
    assert loading.broker.status().consumers == 0
    assert get_status(loading).loading


@pytest.mark.parametrize("end_of_wait", ["loaded", "too long", "nearly full", "stuck"])
async def test_retention_waits_for_the_loading(
    loading: LargeStore, resume: threading.Event, monkeypatch: pytest.MonkeyPatch, end_of_wait: str
) -> None:
    await loading.broker.apply_retention(ROOM, 1, None)
    assert await count_frames(loading) == 3
    if end_of_wait == "loaded":
        resume.set()
        await wait_loaded(loading)
    elif end_of_wait == "too long":
        monkeypatch.setattr(keeper, "MAX_RETENTION_DELAY", 0)
    elif end_of_wait == "nearly full":
        monkeypatch.setattr(loading.session, "message_storage", lambda: (85, 100))
    else:
        monkeypatch.setattr(keeper, "STUCK_TIMEOUT", 0)
    while await loading.broker.apply_retention(ROOM, 1, None):
        pass
    assert await count_frames(loading) == 0


async def test_unfinished_purge_stays_hidden_and_a_backup_finishes_it(
    data_dir: Path, resume: threading.Event, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(loading_gate, "MAX_UNGATED_BYTES", 1 << 30)
    (data_dir / PURGE_FILE).write_text(UnfinishedPurge(room=ROOM, end=MIDDLE_FRAME).model_dump_json())
    async with run_broker(data_dir) as store, store.connect(store.member(ROOM)) as connection:
        await store.broker.apply_retention(ROOM, 1, None)
        assert await count_frames(store) == 3
        assert (await (await connection.read(after=0)).next()).metadata.sequence.stream == LAST_FRAME

        await store.broker.messages.snapshot(tmp_path / "snapshot")
        assert await count_frames(store) == 1
        assert get_status(store).loading
        resume.set()


async def test_failing_keeper_is_reported_and_refuses_nobody(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading_gate, "MAX_UNGATED_BYTES", 0)
    monkeypatch.setattr(keeper, "STUCK_TIMEOUT", 0.5)
    monkeypatch.setattr(keeper, "RETRY_INTERVAL", 0.1)
    monkeypatch.setattr(keeper, "ROUND_INTERVAL", 1.0)
    with monkeypatch.context() as patch:
        patch.setattr(keeper, "DIRECT_GET", "nobody.answers")
        async with run_broker(data_dir) as store:
            await store.log.wait_for("reading old messages can stall the bus")
            assert "answers no direct gets" in str(get_status(store).problem)
            assert await count_blocks_for_a_reader(store) >= BLOCKS
            assert not store.broker.status().reasons

            patch.undo()
            await store.log.wait_for("keeping the message indexes again")
            assert store.broker.status().restarts == 0


async def test_too_many_subjects_stop_the_keeper(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading_gate, "MAX_UNGATED_BYTES", 0)
    monkeypatch.setattr(block_table, "BYTES_PER_ENTRY", 1 << 40)
    async with run_broker(data_dir) as store:
        await store.log.wait_for("reading old messages can stall the bus")
        assert "retain less, or add memory" in str(get_status(store).problem)
        assert get_status(store).loaded_bytes == 0
        assert await count_blocks_for_a_reader(store) >= BLOCKS


async def test_indexes_are_loaded_again_after_the_clock_jumps(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "ROUND_INTERVAL", 0.5)
    clock = SettableClock()
    async with run_broker(data_dir, clock) as store:

        def count_events(name: str) -> int:
            return sum(event["event"] == name for event in store.log.entries)

        def jump_until_noticed() -> bool:
            """A jump just before a renewal goes unnoticed, because the renewal itself loads the indexes."""
            if count_events("loading the message history") == 2:
                return True
            clock.now = clock() + 3600
            return False

        await wait_loaded(store)
        await eventually(jump_until_noticed)
        await eventually(lambda: count_events("message history loaded") == 2)
        assert get_status(store).problem is None

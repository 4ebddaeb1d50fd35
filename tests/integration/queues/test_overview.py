"""The reader of all queues in a room, on a real bus, beside honest and hostile members."""

import asyncio
import secrets
import shutil
import time
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.polling import eventually
from tests.support.queues import Open, Recorder, forge, send_all, wait_for_jobs, working
from unibus import Room, connect, sync
from unibus.client._queues.events import ClaimedJob, Purge, QueueEvent, Retry, Snapshot, Update, encode_event
from unibus.client._queues.log import QueueLog
from unibus.client._queues.overview import QueueOverview
from unibus.client._queues.state import MAX_FAILED
from unibus.client.messages import Receipt
from unibus.client.room import open_queue_overview
from unibus.crypto.identity import IdentityKeys
from unibus.errors import JobError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


async def read_rows(overview: QueueOverview) -> dict[str, tuple[int, ...]]:
    """Return the numbers of waiting, running and failed jobs, by the queue's name and workers."""
    await overview.refresh()
    summaries, _ = overview.summarize()
    return {summary.key: tuple(summary.counts.values()) for summary in summaries}


async def expect_rows(room: Room, overview: QueueOverview, expected: dict[str, tuple[int, ...]]) -> None:
    """Wait until a reader that has followed the room shows these rows. A new reader must then agree."""
    seen = []

    async def matches() -> bool:
        seen.append(await read_rows(overview))
        return seen[-1] == expected

    await eventually(matches, lambda: f"{expected}, but got {seen[-1]}")
    assert await read_rows(open_queue_overview(room)) == expected


async def send_raw(room: Room, queue: str, event: QueueEvent) -> Receipt:
    """Send an event exactly as given, without the sender's list of workers."""
    return await room._session.queue_outbox.enqueue(encode_event(queue, event))  # noqa: SLF001 - not public


async def test_rows_follow_the_jobs(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    overview = open_queue_overview(alice)
    await alice.send("early")
    await expect_rows(alice, overview, {})
    await alice.queue("typo").enqueue("lost")
    async with working(bob.queue("q"), Recorder(), attempts=1):
        await send_all(alice, [*map(str, range(200)), "fail", "block", "behind"])
        await expect_rows(alice, overview, {"q bob": (1, 1, 1), "typo": (1, 0, 0)})
        summary = overview.summarize()[0][0]
        jobs = await overview.fetch_jobs(summary)
        assert [(job.state, job.message.text) for job in jobs] == [
            ("running", "block"),
            ("failed", "fail"),
            ("waiting", "behind"),
        ]
    await alice.queue("q").cancel(jobs[1], jobs[2])
    await alice.send("a reply is no job", reply_to=jobs[0].message)
    await expect_rows(alice, overview, {"q bob": (1, 0, 0), "typo": (1, 0, 0)})

    # A new queue begins with the jobs that the reader had forgotten.
    await send_raw(alice, "late", Snapshot(through=(0, 0), start=(0, 0)))
    await alice.queue("q", workers=["bob"]).purge()
    await expect_rows(alice, overview, {"late alice": (202, 0, 0), "q bob": (0, 0, 0), "typo": (1, 0, 0)})


async def test_trusted_counts_are_those_of_the_queue(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    async with working(bob.queue("q"), Recorder(), attempts=1):
        job = await alice.send("fail")
        await wait_for_jobs(bob.queue("q"), ["failed"])
    for room in (alice, bob):
        await room.send("a reply", reply_to=job)
    await alice.queue("other").enqueue("not ours")
    await wait_for_jobs(bob.queue("q"), ["failed", "waiting"])
    overview = open_queue_overview(alice, trusted=["bob"])
    await overview.refresh()
    summary = overview.summarize_trusted("q")
    assert summary is not None
    assert summary.counts == {"waiting": 1, "running": 0, "failed": 1}
    assert overview.summarize_trusted("other") is None


async def test_a_hostile_member_only_adds_rows(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    overview = open_queue_overview(alice)
    async with working(alice.queue("q"), Recorder(), attempts=1):
        failed = await alice.send("fail")
        await wait_for_jobs(alice.queue("q"), ["failed"])
    job = await alice.send("waiting")
    await expect_rows(alice, overview, {"q alice": (1, 0, 1)})
    future = (2**50, 0)
    events: list[QueueEvent] = [
        Update(worker="w", lease=30, done=((job.id, (job.sequence, job.offset)),), workers=["alice"]),
        Snapshot(through=future, cursor=future, workers=["alice"]),
        Snapshot(cursor=future, start=future, has_evicted=True, workers=["alice", 5, ["x"], "\x1b[2J", "nobody"]),
        Snapshot(devices=("nonsense",), workers={"alice": 1}),
        Snapshot(active=(ClaimedJob(job.id, future),), failed=(ClaimedJob(job.id, (0, 0)),), workers=["alice"]),
        Retry(jobs=(failed.id,)),
    ]
    for event in events:
        await send_raw(bob, "q", event)
        for reader in (overview, open_queue_overview(alice)):
            rows = await read_rows(reader)
            assert rows.keys() == {"q alice", "q alice bob"}
            assert rows["q alice"] == (1, 0, 1)

    await asyncio.gather(*(send_raw(bob, f"q{number}", Snapshot(cursor=future)) for number in range(500)))
    await asyncio.gather(*(bob.queue(f"typo{number}").enqueue("x") for number in range(500)))
    await alice.queue("z").enqueue("lost")
    rows = await read_rows(overview)
    assert (rows["q alice"], rows["z"], len(rows)) == ((1, 0, 1), (1, 0, 0), 202)
    assert overview.summarize()[1] == {"bob"}


async def test_workers_of_two_users_share_a_row_without_any_checkpoint(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    first, second = await alice.send("first"), await alice.send("second")
    claim = tuple((job.id, (job.sequence, job.offset)) for job in (first, second))
    for room, name in ((alice, "a"), (bob, "b")):
        log: QueueLog = room.queue("q", workers=["alice", "bob"])._log  # noqa: SLF001 - as after retention
        await log.send(Update(worker=name, lease=30, count=1, claim=claim))
    assert await read_rows(open_queue_overview(alice)) == {"q alice bob": (0, 2, 0)}


async def test_old_workers_are_grouped_by_their_devices(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    for room in (alice, bob):
        await room.send("job")
    devices = tuple(message.device_id for message in await alice.history(2))
    for room in (alice, bob):
        await send_raw(room, "q", Snapshot(devices=devices))
    assert await read_rows(open_queue_overview(alice)) == {"q alice bob": (2, 0, 0)}


async def test_a_removed_worker_counts_until_it_is_replaced_or_purged(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    overview = open_queue_overview(alice)
    for name in ("replaced", "retired"):
        async with working(bob.queue(name), Recorder()):
            pass
    await alice.remove("bob")
    await alice.send("job")
    await expect_rows(alice, overview, {"replaced bob": (1, 0, 0), "retired bob": (1, 0, 0)})
    await alice.queue("retired", workers=["bob"]).purge()
    async with working(alice.queue("replaced", workers=["alice"]), Recorder(), since="start"):
        await alice.send("a later command")
        await expect_rows(alice, overview, {"replaced alice": (0, 0, 0), "retired bob": (0, 0, 0)})


async def test_a_purge_ends_the_running_job_of_a_removed_worker(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    await send_raw(bob, "q", Snapshot())
    job = await alice.send("job")
    await send_raw(bob, "q", Update(worker="dead", lease=30, count=1, claim=((job.id, (job.sequence, job.offset)),)))
    await alice.remove("bob")
    overview = open_queue_overview(alice)
    await expect_rows(alice, overview, {"q bob": (0, 1, 0)})
    await alice.queue("q", workers=["bob"]).purge()
    await expect_rows(alice, overview, {"q bob": (0, 0, 0)})


async def test_a_removed_member_neither_pages_nor_hides_later_jobs(open_as: Open) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    future = (2**50, 0)
    await send_raw(bob, "first", Snapshot(cursor=future, start=future))
    await send_raw(bob, "first", Purge(waiting=future))
    await asyncio.gather(*(send_raw(bob, f"q{number}", Snapshot()) for number in range(100)))
    await send_raw(bob, "last", Snapshot())
    await alice.remove("bob")
    for name in ("first", "last"):
        await alice.queue(name).enqueue("job")
    overview = open_queue_overview(alice)
    rows = await read_rows(overview)
    assert (rows["first bob"], rows["last"]) == ((1, 0, 0), (1, 0, 0))
    assert overview.summarize()[1] == set()


async def test_a_revoked_device_cannot_list_an_accomplice(
    bus: TemporaryBus, open_as: Open, handle: str, room: sync.Room
) -> None:
    alice, accomplice = await open_as("alice"), await open_as("bob")
    overview = open_queue_overview(alice)
    stolen = IdentityKeys.from_secret(secrets.token_bytes(32))
    async with connect(profile=bus.profile(handle)) as worker:
        await send_raw(await worker.room(room.id), "q", Snapshot(workers=[handle]))
        await worker.devices.add("stolen", stolen)
        async with connect(bus.url, stolen) as thief:
            await send_raw(await thief.room(room.id), "q", Update(worker="x", lease=1, workers=[handle, "bob"]))
        await overview.refresh()
        await worker.devices.revoke("stolen")
    job = await alice.send("job")
    await send_raw(accomplice, "q", Snapshot(through=job, cursor=job, workers=[handle, "bob"]))
    await expect_rows(alice, overview, {f"q {handle}": (1, 0, 0), " ".join(["q", *sorted([handle, "bob"])]): (0, 0, 0)})


async def test_a_retry_starts_the_age_again(open_as: Open) -> None:
    alice = await open_as("alice")
    overview = open_queue_overview(alice)
    queue = alice.queue("q")
    async with working(queue, Recorder(), attempts=1):
        await alice.send("fail")
        (job,) = await wait_for_jobs(queue, ["failed"])
    await overview.refresh()
    assert overview.summarize()[0][0].age is None
    before_retry = time.time()
    await queue.retry(job)
    after_retry = time.time()
    await send_raw(await open_as("bob"), "q", Retry(jobs=(job.message.id,)))  # bob may not retry this job
    for reader in (overview, open_queue_overview(alice)):
        await reader.refresh()
        assert before_retry < reader.summarize()[0][0].oldest_at < after_retry


async def test_evicted_failures_are_counted_and_a_window_keeps_old_ones(open_as: Open) -> None:
    alice = await open_as("alice")
    overview = open_queue_overview(alice)
    queue = alice.queue("q")
    async with working(queue, Recorder(), attempts=1, allow=["bob"]):
        await send_all(alice, ["refused"] * (MAX_FAILED + 5))
        await expect_rows(alice, overview, {"q alice": (0, 0, MAX_FAILED + 5)})
    state = await queue._log.load()  # noqa: SLF001 - a worker would write this checkpoint after 1,000 frames
    assert state is not None
    await forge(alice, state.snapshot())
    await expect_rows(alice, overview, {"q alice": (0, 0, MAX_FAILED + 5)})
    recent = open_queue_overview(alice, max_frames=1)
    assert await read_rows(recent) == {"q alice": (0, 0, MAX_FAILED)}
    assert (recent.searched_since is None, overview.searched_since is None) == (False, True)


async def test_a_rollback_starts_the_reader_again(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "node", users=["ada"]) as bus, bus.connect_as("ada") as client:
        room = await client.create_room("jobs")
        overview = open_queue_overview(room)
        await room.queue("kept").enqueue("job")
        await bus.stop()
        shutil.copytree(bus.data_dir, tmp_path / "snapshot")
        await bus.start()
        await room.queue("lost").enqueue("job")
        assert (await read_rows(overview)).keys() == {"kept", "lost"}
        await bus.stop()
        shutil.rmtree(bus.data_dir)
        shutil.copytree(tmp_path / "snapshot", bus.data_dir)
        await bus.start()
        for _ in range(2):
            assert (await read_rows(overview)).keys() == {"kept"}


async def test_a_job_is_not_late_while_it_waits_as_its_handler_asked(open_as):
    async def postpone(_job):
        raise JobError("rate limited", retry_after=3000)

    alice = await open_as("alice")
    overview = open_queue_overview(alice)
    queue = alice.queue("q")
    job_id = await queue.enqueue("call the service")

    async def has_failed_once():
        return (await queue.job(job_id)).error

    async with working(queue, postpone):
        await eventually(has_failed_once)
        await expect_rows(alice, overview, {"q alice": (1, 0, 0)})
    [summary], _ = overview.summarize()
    assert summary.oldest_at == pytest.approx(time.time() + 3000, abs=120)
    assert summary.age == 0

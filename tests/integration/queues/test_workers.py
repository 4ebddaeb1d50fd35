"""A queue's workers are declared in the room's log, so a change of users repeats no job."""

import asyncio
import re
import shlex

import pytest

from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Recorder, send_all, wait_for_jobs, working
from unibus.client._queues import declarations
from unibus.client._queues.events import Snapshot, parse_event
from unibus.client.messages import START
from unibus.client.room import open_queue_overview
from unibus.crypto.encoding import b64u
from unibus.errors import ForbiddenError, InvalidInputError, UnlistedWorkersError
from unibus.model.bodies import LogNote
from unibus.model.room.queues import WorkerList, queue_digest, workers_note


async def start_and_stop(queue, **options):
    stop = asyncio.Event()
    await queue.work(Recorder(), stop=stop, on_ready=stop.set, **options)


async def refusal_of(queue, **options):
    with pytest.raises(InvalidInputError, match="would run twice") as refusal:
        await start_and_stop(queue, **options)
    return refusal.value.message


async def follow_advice(owner, refusal, *further):
    """Do what the refusal's command does."""
    *command, room, option, queue, handle = shlex.split(re.search("`(.*?)`", refusal)[1])
    assert (command, room, option) == (["unibus", "queue", "workers"], owner.id, "--queue")
    await owner.queue(queue).set_workers(handle, *further)


async def append_note(room, note):
    await room._log.append(lambda: note)  # noqa: SLF001 - the public API refuses such notes


async def list_rows(room):
    overview = open_queue_overview(room)
    await overview.refresh()
    return [(row.workers, row.counts["waiting"]) for row in overview.summarize()[0]]


async def test_rolling_deploy_to_another_user_runs_each_job_once(open_as, handle):
    alice, old, new = await open_as("alice"), Recorder(), Recorder()
    texts = [str(number) for number in range(20)]
    first = asyncio.create_task((await open_as(handle)).queue("q").work(old, concurrency=2))
    await alice.send("block")
    await old.wait_for("block")

    bob = await open_as("bob")
    await refusal_of(bob.queue("q", workers=[handle, "bob"]))
    await follow_advice(alice, await refusal_of(bob.queue("q")), handle)
    async with working((await open_as("bob")).queue("q"), new):
        await send_all(alice, texts[:10])
        await wait_for_jobs(alice.queue("q"), ["running"])
        await alice.queue("q").set_workers("bob")
        await send_all(alice, texts[10:])
        await wait_for_jobs(alice.queue("q"), ["running"])
        assert not first.done()
        old.unblock.set()
        with pytest.raises(InvalidInputError, match="is run by bob, as alice has declared"):
            await asyncio.wait_for(first, TIMEOUT)
        await alice.queue("q").submit("last", timeout=TIMEOUT)
    assert sorted(old.texts + new.texts) == sorted([*texts, "block", "last"])
    assert set(texts[10:]) <= set(new.texts)
    assert await list_rows(alice) == [(tuple(sorted([handle, "bob"])), 0)]


async def test_of_two_first_starts_only_one_runs(open_as, handle):
    queues = [(await open_as(user)).queue("q") for user in (handle, "bob")]
    results = await asyncio.gather(*map(start_and_stop, queues), return_exceptions=True)
    winner = results.index(None)
    assert isinstance(results[1 - winner], InvalidInputError)
    await refusal_of(queues[1 - winner])  # as when systemd restarts both
    await start_and_stop(queues[winner])


async def test_idle_worker_keeps_its_queue_after_its_events_have_expired(open_as, handle):
    alice, room = await open_as("alice"), await open_as(handle)
    await start_and_stop(room.queue("q"))
    for _ in range(4):
        await alice.queue("other").enqueue(bytes(40_000))
    await alice.set_retention(max_age=None, max_bytes=65_536)

    async def has_no_events():
        return not await room.queues()

    await eventually(has_no_events)
    await refusal_of(alice.queue("q"))
    async with working(room.queue("q"), Recorder()):
        await room.queue("q").submit("job", timeout=TIMEOUT)


@pytest.mark.parametrize("is_declared", [True, False])
@pytest.mark.parametrize("predecessor", ["an owner's trial", "a removed user"])
async def test_replacement_repeats_no_finished_job(open_as, handle, monkeypatch, predecessor, is_declared):
    alice = await open_as("alice")
    earlier = alice if predecessor == "an owner's trial" else await open_as(handle)
    with monkeypatch.context() as patch:
        if not is_declared:
            patch.setattr(declarations, "_plan_own_list", lambda *_, **__: None)
        async with working(earlier.queue("q"), Recorder()):
            await earlier.queue("q").submit("finished", timeout=TIMEOUT)
    if predecessor == "a removed user":
        await alice.remove(handle)
    await alice.send("waiting")

    await follow_advice(alice, await refusal_of((await open_as("bob")).queue("q"), since="start"))
    handler = Recorder()
    async with working((await open_as("bob")).queue("q"), handler):
        await alice.queue("q").submit("new", timeout=TIMEOUT)
    assert handler.texts == ["waiting", "new"]
    assert [waiting for _, waiting in await list_rows(alice)] == [0]


async def test_worker_of_a_shared_queue_cannot_just_drop_its_list(open_as, handle, monkeypatch):
    room = await open_as(handle)
    with monkeypatch.context() as patch:
        patch.setattr(declarations, "_plan_own_list", lambda *_, **__: None)
        await start_and_stop(room.queue("q", workers=[handle, "bob"]))
    assert "bob ran queue" in await refusal_of(room.queue("q"))


async def test_members_declaration_gains_no_trust(open_as, handle):
    alice, bob = await open_as("alice"), await open_as("bob")
    await bob.queue("q").set_workers("bob", handle)
    await start_and_stop(bob.queue("q"))
    with pytest.raises(UnlistedWorkersError, match="unibus queue workers"):
        await alice.queue("q").submit("job")
    room = await open_as(handle)
    assert "if you trust them, pass --worker" in await refusal_of(room.queue("q"))
    await start_and_stop(room.queue("q", workers=[handle]))  # no member can stop a worker with a list

    await bob.queue(handle).set_workers("bob")
    await start_and_stop((await open_as(handle)).queue(handle))


async def test_only_workers_and_owners_change_a_list(open_as, handle):
    room, bob = await open_as(handle), await open_as("bob")
    await start_and_stop(room.queue("q"))
    with pytest.raises(ForbiddenError, match="only a worker or a room owner"):
        await bob.queue("q").set_workers("bob")
    await append_note(bob, workers_note(queue_digest(bob.id, "q"), WorkerList(frozenset({"bob"}))))
    for data in (b"", b"[1]", b'{"queue": "%s", "workers": [[]], "former": []}' % queue_digest(bob.id, "q").encode()):
        await append_note(room, LogNote(name="queue-workers", data=b64u(data)))
    await start_and_stop((await open_as(handle)).queue("q"))


async def test_owner_outside_the_allow_list_cannot_become_a_fellow_worker(open_as, handle):
    await (await open_as("alice")).queue("q").set_workers("alice", handle)
    room = await open_as(handle)
    assert "ignore the results of alice" in await refusal_of(room.queue("q"), allow=["bob"])
    await start_and_stop(room.queue("q"), allow=["bob", "role:owner"])


async def test_starting_worker_adds_users_but_undoes_no_declaration(open_as, handle):
    alice = await open_as("alice")
    both = [handle, "bob"]
    await start_and_stop((await open_as(handle)).queue("q"))
    await start_and_stop((await open_as(handle)).queue("q", workers=both))
    await start_and_stop((await open_as("bob")).queue("q", workers=both))

    await alice.queue("q").set_workers(handle, forget=["bob"])
    await start_and_stop((await open_as(handle)).queue("q", workers=both))
    await refusal_of((await open_as("bob")).queue("q", workers=both))


async def test_forgotten_worker_causes_no_warning(open_as, handle, caplog):
    room = await open_as(handle)
    await (await open_as("alice")).queue("q").set_workers(handle, "bob")
    await start_and_stop((await open_as("bob")).queue("q"))
    await (await open_as("alice")).queue("q").set_workers(handle, forget=["bob"])
    await start_and_stop((await open_as(handle)).queue("q"))
    assert [job async for job in room.queue("q").jobs()] == []
    assert "ignoring the claims" not in caplog.text


async def test_separate_histories_are_not_merged(open_as, handle):
    alice, handler = await open_as("alice"), Recorder()
    async with (
        working((await open_as(handle)).queue("q"), handler),
        working((await open_as("bob")).queue("q", workers=["bob"]), handler),
    ):
        await alice.send("job")
        await handler.wait_for("job", 2)
    with pytest.raises(InvalidInputError, match="separately"):
        await alice.queue("q").set_workers(handle, "bob")
    await alice.queue("q").set_workers("bob", forget=[handle])
    assert [workers for workers, _ in await list_rows(alice)] == [("bob",)]


async def test_dropped_worker_writes_no_checkpoint(open_as, handle, monkeypatch):
    """Its own list omits the new worker, whose jobs its checkpoint would bring back."""
    monkeypatch.setattr("unibus.client._queues.worker.CHECKPOINT_FRAMES", 2)
    alice, room, old, new = await open_as("alice"), await open_as(handle), Recorder(), Recorder()
    first = asyncio.create_task(room.queue("q", workers=[handle]).work(old))
    await alice.send("block")
    await old.wait_for("block")
    await alice.queue("q").set_workers("bob")
    async with working((await open_as("bob")).queue("q"), new):
        for number in range(4):
            await alice.queue("q").submit(str(number), timeout=TIMEOUT)
    old.unblock.set()
    with pytest.raises(InvalidInputError, match="is run by bob"):
        await asyncio.wait_for(first, TIMEOUT)

    events = [(message.handle, parse_event(message)) async for message in room.queue("q")._log.read_after(START)]  # noqa: SLF001 - hidden
    users = [user for user, event in events if isinstance(event, Snapshot)]
    assert handle not in users[users.index("bob") :]
    assert [job async for job in alice.queue("q").jobs()] == []


@pytest.mark.parametrize(
    ("handles", "forget", "error"),
    [([], [], "name the users"), (["nobody"], [], "not a user"), (["bob"], ["bob"], "both a worker and forgotten")],
)
async def test_invalid_lists(open_as, handles, forget, error):
    with pytest.raises(InvalidInputError, match=error):
        await (await open_as("alice")).queue("q").set_workers(*handles, forget=forget)

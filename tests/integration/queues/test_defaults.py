"""A queue's defaults never run a job twice, or page anybody."""

import asyncio

import pytest

from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Recorder, working
from unibus.client._queues.log import QueueLog
from unibus.errors import InvalidInputError

pytestmark = pytest.mark.changes_bus


async def start_and_stop(queue):
    stop = asyncio.Event()
    await queue.work(Recorder(), stop=stop, on_ready=stop.set)


async def test_second_user_is_refused_and_told_what_to_pass(open_as, handle):
    first, second = await open_as(handle), await open_as("bob")
    await start_and_stop(first.queue("q"))
    with pytest.raises(InvalidInputError, match=f"{handle} already runs queue 'q'.* --worker {handle} --worker bob "):
        await start_and_stop(second.queue("q"))
    assert await first.queues() == {"q": [handle]}
    await start_and_stop(second.queue("q", workers=[handle, "bob"]))


async def test_of_two_first_starts_only_the_later_stops(open_as, handle, monkeypatch):
    queues = [(await open_as(user)).queue("q") for user in (handle, "bob")]
    both_found_nothing = asyncio.Barrier(2)
    send = QueueLog.send

    async def send_together(log, event, precondition):
        await both_found_nothing.wait()
        monkeypatch.undo()
        return await send(log, event, precondition)

    monkeypatch.setattr(QueueLog, "send", send_together)
    results = await asyncio.gather(*map(start_and_stop, queues), return_exceptions=True)
    winner = results.index(None)
    assert isinstance(results[1 - winner], InvalidInputError)

    with pytest.raises(InvalidInputError, match="already runs"):  # as when systemd restarts both
        await start_and_stop(queues[1 - winner])
    await start_and_stop(queues[winner])


async def test_later_user_stops_neither_the_first_nor_a_worker_with_a_list(open_as, handle):
    first, second = await open_as(handle), await open_as("bob")
    await start_and_stop(first.queue("q"))
    handler = Recorder()
    async with working(second.queue("q", workers=["bob"]), handler), working(first.queue("q"), handler):
        await first.send("job")
        await handler.wait_for("job", 2)


async def test_user_who_can_no_longer_write_is_replaced(open_as, handle):
    alice, bob = await open_as("alice"), await open_as("bob")
    await start_and_stop((await open_as(handle)).queue("q"))
    with pytest.raises(InvalidInputError, match=f"to replace {handle}, remove that user"):
        await start_and_stop(bob.queue("q"))
    await alice.remove(handle)
    await start_and_stop((await open_as("bob")).queue("q"))


@pytest.mark.parametrize("ending", ["removed", "revoked"])
async def test_replacement_does_not_repeat_finished_jobs(bus, open_as, handle, ending):
    alice = await open_as("alice")
    async with working((await open_as(handle)).queue("q"), Recorder()):
        await alice.queue("q", workers=[handle]).submit("finished", timeout=TIMEOUT)
    if ending == "removed":
        await alice.remove(handle)
    else:
        await asyncio.to_thread(bus.room.client.admin.revoke_user, handle)
    await alice.send("waiting")
    bob = await open_as("bob")

    with pytest.raises(InvalidInputError, match=f"would run again: .* --worker {handle} --worker bob "):
        await start_and_stop(bob.queue("q"))
    handler = Recorder()
    async with working(bob.queue("q", workers=[handle, "bob"]), handler):
        await handler.wait_for("waiting")
    assert handler.texts == ["waiting"]


async def test_restart_after_retention_has_removed_the_queues_events(open_as, handle):
    alice, room = await open_as("alice"), await open_as(handle)
    await start_and_stop(room.queue("q"))
    with pytest.raises(InvalidInputError, match="already runs"):
        await start_and_stop((await open_as("bob")).queue("q"))
    for _ in range(4):
        await alice.queue("other").enqueue(bytes(40_000))
    await alice.set_retention(max_age=None, max_bytes=65_536)

    async def has_no_events():
        return not await room.queues()

    await eventually(has_no_events)
    handler = Recorder()
    async with working(room.queue("q"), handler):
        await alice.send("job")
        await handler.wait_for("job")


@pytest.mark.parametrize("name", ["title", "priority", "tags", "click"])
async def test_job_with_an_alerts_header_is_refused(open_as, name):
    room = await open_as("alice")
    with pytest.raises(InvalidInputError, match=f"'job-{name}'"):
        await room.queue("q").enqueue("job", headers={name: "5"})
    with pytest.raises(InvalidInputError, match="would make the job an alert"):
        await room.queue("q").submit("job", headers={name: "5"}, timeout=TIMEOUT)
    await room.queue("q").enqueue("job", headers={f"job-{name}": "5", "filename": "a.txt"})
    await room.send("alert", headers={name: "5"})
    assert [message.alert is None for message in await room.history(10)] == [True, False]

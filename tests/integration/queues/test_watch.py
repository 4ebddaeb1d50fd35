"""What `unibus queue watch` keeps open, and when it asks for a new acknowledgement. Each test polls by hand."""

import asyncio
from dataclasses import dataclass

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.polling import eventually
from tests.support.queues import Recorder, working
from unibus import Client, Room
from unibus.apps import queue_watch
from unibus.apps.queue_watch import QueueWatcher
from unibus.model.subjects import STREAM, room_messages


@dataclass
class Site:
    """ada owns both rooms and runs the workers. bob watches, and eve is another member of `jobs`."""

    bus: RunningBus
    bob: Client
    jobs: Room
    alerts: Room
    watcher: QueueWatcher | None = None

    async def restart(self, late=900):
        jobs, alerts = await self.bob.room("jobs"), await self.bob.room("alerts")
        self.watcher = QueueWatcher(
            self.bob.id, jobs, alerts, sender=self.bob.user_id, name="jobs", queues=(), late=late
        )

    async def poll(self):
        """Return the open alert after a poll, if there is one."""
        await self.watcher._poll()  # noqa: SLF001 - `run` would hide when a poll has ended
        states = [state for state in (await self.alerts.open_items()).alerts.values() if state.is_open]
        assert len(states) <= 1
        return states[0] if states else None

    async def fail(self, *errors):
        """Submit jobs that fail with these errors, and wait until all jobs have failed."""
        queue = self.jobs.queue("q")
        await asyncio.gather(*map(queue.enqueue, errors))
        async with working(queue, raise_text, attempts=1):
            await eventually(lambda: have_all_failed(queue))

    async def expire(self):
        """Remove all messages of the room, as its size limit would after a flood."""
        await self.bus.node.broker.supervisor.running().conns.js.purge(
            STREAM, room_messages(self.jobs.id), before=2**40
        )


async def have_all_failed(queue):
    return {job.state async for job in queue.jobs()} == {"failed"}


async def raise_text(job):
    raise RuntimeError(job.text)


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(queue_watch, "CONFIRM_TIME", -60)
    async with (
        run_bus(tmp_path, users=["ada", "bob", "eve"]) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("bob") as bob,
    ):
        site = Site(bus, bob, await ada.create_room("jobs"), await ada.create_room("alerts"))
        for room, handle in ((site.jobs, "bob"), (site.jobs, "eve"), (site.alerts, "bob")):
            await room.add(handle)
        await site.jobs.set_retention(max_age=None, max_bytes=2**30)
        await site.restart()
        yield site


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("state", ["late", "failed"])
async def test_an_expired_job_keeps_its_alert_until_a_person_resolves_it(site, state, restarts):
    late = -1 if state == "late" else 900
    await site.restart(late)
    await (site.jobs.queue("q").enqueue("job") if state == "late" else site.fail("error"))
    title = (await site.poll()).message.headers["title"]
    await site.expire()
    for _ in range(2):
        if restarts:
            await site.restart(late)
        alert = await site.poll()
        assert alert.message.headers["title"] == title
        assert "when last seen, in: q." in alert.message.text

    await alert.message.reply("resolved")
    assert await site.poll() is None
    await site.restart(late)
    assert await site.poll() is None


async def test_a_job_that_expires_before_it_is_late_opens_the_alert(site):
    await site.jobs.queue("q").enqueue("job")
    assert await site.poll() is None
    await site.expire()
    assert "in: q." in (await site.poll()).message.text


async def test_a_cancelled_job_is_not_reported(site):
    await site.jobs.queue("q").enqueue("job")
    assert await site.poll() is None
    [job] = await site.jobs.history(1)
    await job.delete()
    await site.expire()
    assert await site.poll() is None


async def test_a_dismissed_job_may_expire(site):
    await site.fail("error")
    assert await site.poll()
    await site.jobs.queue("q").purge(failed=True)
    assert await site.poll() is None
    await site.expire()
    assert await site.poll() is None


async def test_ten_times_the_failures_need_a_new_acknowledgement(site):
    await site.fail("HTTP Error 404")
    await (await site.poll()).message.reply("ack")
    await site.fail("HTTP Error 503")
    assert (await site.poll()).acknowledgement
    await site.fail(*["HTTP Error 503"] * 10)
    alert = await site.poll()
    assert alert.acknowledgement is None
    await alert.message.reply("ack")
    await site.restart()
    assert (await site.poll()).acknowledgement


async def test_a_retry_that_fails_between_two_polls_needs_a_new_acknowledgement(site):
    await site.fail("error")
    await (await site.poll()).message.reply("ack")
    queue = site.jobs.queue("q")
    await queue.retry(*[job async for job in queue.jobs()])
    await site.fail()
    alert = await site.poll()
    assert alert.acknowledgement is None
    await alert.message.reply("ack")
    await site.restart()
    assert (await site.poll()).acknowledgement


async def test_forged_rows_leave_the_real_queue_in_the_text(site):
    async with site.bus.connect_as("eve") as eve:
        room = await eve.room("jobs")
        await asyncio.gather(*(room.queue(f"a{number}").enqueue("job") for number in range(30)))
    await site.jobs.queue("real").enqueue("job")
    await site.restart(late=-1)
    assert "real: 1 waiting" in (await site.poll()).message.text


async def test_a_delayed_job_pages_only_if_retention_takes_it(site):
    await site.jobs.queue("q").enqueue("reminder", delay=86_400)
    assert await site.poll() is None
    await site.jobs.set_retention(max_age=3600, max_bytes=None)
    assert "removes delayed jobs before they are due" in (await eventually(site.poll)).message.text
    await site.expire()
    assert "when last seen, in: q." in (await site.poll()).message.text


async def test_a_message_is_late_until_the_first_worker_has_run_it(site):
    await site.jobs.send("hello")
    await site.restart(late=0)
    assert "messages for any queue: 1 waiting" in (await site.poll()).message.text
    async with working(site.jobs.queue("q"), Recorder()):

        async def is_resolved():
            return await site.poll() is None

        await eventually(is_resolved)

"""When `unibus queue watch` pages, and when it stays quiet. The evidence is what the push service has received."""

import asyncio
import signal
import string
from collections.abc import AsyncIterator
from itertools import product
from pathlib import Path

import pytest

from tests.system.serve.watched_queues import FAILED_TITLE, LATE_TITLE, WatchedQueues, run_watched_queues
from unibus import OpenItems

pytestmark = pytest.mark.timeout(600)


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[WatchedQueues]:
    async with run_watched_queues(tmp_path) as site:
        yield site


async def test_a_failed_job_pages_without_its_payload_or_error(site: WatchedQueues) -> None:
    await site.start_worker()
    await site.submit("fine", "fail with a secret")
    site.start_watcher()
    alert = await site.wait_for_alert("q: 1 failed (workers: pool)")
    assert "secret" not in repr([alert.message.text, alert.message.headers])
    assert await site.take_buzzes() == [FAILED_TITLE]
    await site.run_script("unibus queue purge jobs --queue q --worker pool --failed")
    await site.wait_until_resolved()
    assert await site.take_buzzes() == []


@pytest.mark.slow
async def test_after_an_acknowledgement_only_a_further_queue_or_kind_of_error_pages(site: WatchedQueues) -> None:
    for queue in ("q", "other"):
        await site.start_worker(queue, "--concurrency=4")
    watcher = site.start_watcher()

    async def acknowledge(text: str, *buzzes: str) -> None:
        alert = await site.wait_for_alert(text)
        assert set(await site.take_buzzes()) == set(buzzes)
        await alert.message.reply("ack")

    await site.submit("fail for order 17")
    await acknowledge("q: 1 failed", FAILED_TITLE)
    await site.submit("fail for order 18")
    await acknowledge("q: 2 failed")
    await site.submit("fail for order 19", queue="other")
    await acknowledge("other: 1 failed", FAILED_TITLE)
    await site.submit("fail differently")
    await acknowledge("q: 3 failed", FAILED_TITLE)

    kinds = [f"fail {first}{second}" for first, second in product("abcde", string.ascii_lowercase)]
    await site.submit(*kinds)
    await acknowledge("q: 133 failed", FAILED_TITLE)
    await site.submit(kinds[0])
    await acknowledge("q: 134 failed")

    # Among over 100 kinds, a recovery in the same poll must not hide a new kind.
    watcher.send_signal(signal.SIGSTOP)
    await site.jobs.queue("other", workers=["pool"]).purge(failed=True)
    await site.run_script("unibus queue submit jobs --queue q --worker pool fail anew || test $? = 3")
    watcher.send_signal(signal.SIGCONT)
    await acknowledge("q: 135 failed", FAILED_TITLE)

    await site.kill(watcher)
    site.start_watcher()
    await site.wait_for_ping()
    assert await site.take_buzzes() == []


@pytest.mark.slow
async def test_each_cause_of_late_jobs_pages_and_a_restart_does_not(site: WatchedQueues) -> None:
    watcher = site.start_watcher()
    dead = await site.start_worker("dead")
    for queue in ("hung", "backlog"):
        await site.start_worker(queue)
    await site.kill(dead)
    causes = {
        "dead": (["job"], "dead: 1 waiting, 0 running (workers: pool)"),
        "hung": (["sleep 600"], "hung: 0 waiting, 1 running (workers: pool)"),
        "backlog": (["sleep 1"] * 500, "backlog: "),
        "mistyped": (["job"], "mistyped: 1 waiting, 0 running (no worker: is the name mistyped?)"),
    }
    for queue, (jobs, line) in causes.items():  # each is a further queue after an acknowledgement
        await site.submit(*jobs, queue=queue)
        alert = await site.wait_for_alert(line)
        assert alert.message.headers["priority"] == "5"
        assert await site.take_buzzes() == [LATE_TITLE]
        await alert.message.reply("ack")

    await site.kill(watcher)
    site.start_watcher()
    await site.wait_for_ping()
    [alert] = await site.list_open()
    assert alert.acknowledgement is not None
    assert await site.take_buzzes() == []


@pytest.mark.slow
async def test_a_deploy_an_outage_and_a_sleeping_laptop_stay_quiet(site: WatchedQueues) -> None:
    late = 90  # seconds; this is the period of the check too, which must outlast the outage
    worker = await site.start_worker("q", "--shutdown-timeout=0")
    laptop = await site.start_worker("laptop")
    laptop.send_signal(signal.SIGSTOP)
    site.start_watcher(late=late)
    await site.wait_for_ping()

    await site.submit("sleep 5", "behind")
    worker.terminate()
    await asyncio.to_thread(site.shell.finish, worker)
    await site.start_worker()
    await site.submit("sleep 5", "behind")
    await site.wait_for_ping()
    await site.submit("sleep 5", "behind")
    await site.stop_server()
    await asyncio.sleep(10)
    await site.start_server()

    await site.wait_for_verdict(late)
    assert await site.take_buzzes() == []
    assert await site.list_open() == []


@pytest.mark.slow
async def test_two_watchers_keep_their_alerts_and_deaths_apart(site: WatchedQueues) -> None:
    await site.start_worker()
    await site.submit("fail")
    site.start_watcher("--queue=q")
    await site.wait_for_alert("q: 1 failed")
    other = site.start_watcher("--queue=other")

    async def both_have_pinged() -> bool:
        pings = filter(OpenItems.is_ping, await site.alerts.history(50))
        return len({ping.headers["sequence-id"] for ping in pings}) == 2

    await site.wait(both_have_pinged, "two checks")
    assert await site.take_buzzes() == [FAILED_TITLE]
    await site.kill(other)
    assert (await site.wait_for_buzz()).endswith("is overdue")
    assert sorted(state.overdue for state in await site.list_open()) == [False, True]


@pytest.mark.slow
async def test_jobs_page_before_they_expire(site: WatchedQueues) -> None:
    await site.jobs.set_retention(max_age=150, max_bytes=None)
    worker = await site.start_worker()
    site.start_watcher(late=900)
    await site.wait_for_ping()
    await site.kill(worker)
    await site.jobs.send("a job for every queue")
    await site.wait_for_alert("q: 1 waiting")
    assert await site.take_buzzes() == [LATE_TITLE]
    await site.wait_for_alert("Retention has removed jobs")
    assert await site.take_buzzes() == [LATE_TITLE]


@pytest.mark.slow
async def test_a_revoked_worker_pages_until_it_is_replaced(site: WatchedQueues) -> None:
    await site.start_worker()
    site.start_watcher()
    await site.jobs.queue("q", workers=["pool"]).submit("fine")
    await site.admin.admin.revoke_user("pool")
    await site.jobs.send("a job for every queue")
    await site.wait_for_alert("q: 1 waiting")
    assert await site.take_buzzes() == [LATE_TITLE]

    await site.enrol_worker("second")
    await site.jobs.queue("q").set_workers("second")
    second = await site.start_worker("q", user="second")
    await site.wait_until_resolved()

    # A user who was replaced without a declaration looks like a dead worker. The alert says how to end that.
    await site.kill(second)
    await site.enrol_worker("third")
    await site.start_worker("q", "--worker=third", user="third")
    await site.submit("job")
    alert = await site.wait_for_alert("q: 1 waiting, 0 running (workers: pool, second)")
    assert "declare the new user" in alert.message.text
    await site.jobs.queue("q").set_workers("third", forget=["pool", "second"])
    await site.wait_until_resolved()


@pytest.mark.slow
async def test_jobs_make_no_sound_and_a_burst_of_reports_makes_one(site: WatchedQueues) -> None:
    await site.start_worker()
    await site.run_script("for n in 1 2 3 4 5; do unibus --profile pool queue submit jobs --queue q job $n; done")
    assert await site.take_buzzes() == []
    await site.run_script("""seq 12 | sed 's/.*/{"failed": &}/' | unibus --profile pool send jobs""")
    await site.wait_for_buzz()
    assert await site.take_buzzes() == []
    await site.stop_server()
    await site.start_server()
    assert await site.take_buzzes() == []

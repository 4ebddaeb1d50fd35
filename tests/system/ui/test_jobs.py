"""A room's Jobs view shows its queues, and lets a person retry, cancel and dismiss jobs."""

import asyncio
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from playwright.async_api import Locator, Page, expect

from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.polling import eventually
from tests.support.queues import Recorder, wait_for_jobs, working
from tests.support.ui import account_of
from tests.system.ui.pages import Chat, OpenPage, check_all_variants, check_screen, check_variants, press, see, submit
from unibus import Message
from unibus.errors import JobError

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOSTILE = "<img src=x onerror=alert(1)>\u202e" + "W" * 5000 + "Z\u0351\u036b\u0343\u036a\u0302" * 20
LONG = "w" * 32


def row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


@pytest.mark.timeout(300)
async def test_jobs_view(
    node: RunningBus, open_page: OpenPage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = []

    async def pack(job: Message) -> None:
        runs.append(job.text)
        if "piano" in job.text:
            await asyncio.Event().wait()
        raise JobError(HOSTILE) if job.text == HOSTILE else KeyError("postcode")

    await node.bootstrap("builder", "shop", LONG)
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(node.connect_as("ada"))
        room = await ada.create_room("orders")
        rooms = []
        for name in ("builder", "shop", LONG):
            await room.add(name)
            rooms.append(await (await stack.enter_async_context(node.connect_as(name))).room(room.id))
        builder, shop, hostile = rooms
        page = await open_page(account_of("ada", node.url, tmp_path))
        await press(page, "Jobs")
        await see(page, "No queues in this room")

        workers = await stack.enter_async_context(AsyncExitStack())
        await workers.enter_async_context(working(builder.queue("packing"), pack, attempts=1))
        for item in ("tea", "coffee", "piano"):
            await shop.queue("packing").enqueue({"item": item})
        await shop.queue("mial").enqueue("Your order has shipped")
        await shop.send("a command for every queue")
        await expect(row(page, "builder")).to_contain_text("2 failed 1 running 1 waiting")
        await press(page, "packing")
        await expect(row(page, "tea")).to_contain_text("KeyError: 'postcode'")
        await expect(row(page, "a command").get_by_role("button")).to_have_count(0)
        await check_all_variants(page, "jobs", "2 failed jobs, 1 queue without a worker")
        await page.get_by_role("heading", name="Unfinished jobs").click()  # the picture needs no focus ring
        await check_screen(page, "jobs", "The whole room was searched.")

        await press(row(page, "tea"), "Retry")
        await expect(row(page, "tea")).to_contain_text("waiting")
        await press(row(page, "piano"), "Cancel")
        await expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["Keep the job", "Delete the job"])
        await submit(page, "Delete the job")
        await expect(row(page, "piano")).to_have_count(0)
        await press(page, "Retry 3 failed")
        await eventually(lambda: runs.count('{"item":"coffee"}') == 2)
        await press(page, "mial")
        await press(row(page, "shipped"), "Cancel")
        await submit(page, "Delete the job")
        await expect(row(page, "builder")).to_contain_text("3 failed")
        await press(page, "Dismiss")
        await submit(page, "Dismiss")
        await see(page, "No job has failed or is late")

        # Hostile text and hundreds of queues, in a room that is longer than the view searches.
        monkeypatch.setattr("unibus.apps.ui.views.jobs.DEFAULT_LATE", 0)
        await workers.enter_async_context(working(hostile.queue(LONG), pack, attempts=1, since="now"))
        await hostile.queue(LONG).enqueue(HOSTILE)
        await hostile.queue(LONG).enqueue("piano")
        for index, sender in enumerate(rooms):
            await asyncio.gather(*(sender.queue(f"web-{index}-{n}").enqueue("job") for n in range(101)))
        await press(page, LONG)
        await see(page, "<img src=x")
        await see(page, "Not all queues of builder, shop")
        await check_all_variants(page, "jobs-many", "late queues")

        await workers.aclose()  # or their claims and renewals could push the last job out of the two searched frames
        await room.queue("last").enqueue("only ada may cancel this")
        monkeypatch.setattr("unibus.apps.ui.session.jobs.MAX_FRAMES", 2)
        member = await open_page(account_of("shop", node.url, tmp_path))
        await press(member, "Jobs")
        await see(member, "Only the messages since")
        await press(member, "last")
        await expect(row(member, "only ada")).to_be_visible()
        await expect(row(member, "only ada").get_by_role("button")).to_have_count(0)


async def test_a_forged_row_cannot_get_real_failures_dismissed(
    node: RunningBus, open_page: OpenPage, tmp_path: Path
) -> None:
    await node.bootstrap("packer", "forger")
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(node.connect_as("ada"))
        room = await ada.create_room("orders")
        for name in ("packer", "forger"):
            await room.add(name)
            own = await (await stack.enter_async_context(node.connect_as(name))).room(room.id)
            await stack.enter_async_context(working(own.queue("q", workers=[name]), Recorder(), attempts=1))
        await room.send("fail")
        page = await open_page(account_of("ada", node.url, tmp_path))
        await press(page, "Jobs")
        await see(page, "2 failed jobs")
        await press(page, "Dismiss")
        await page.get_by_role("dialog").get_by_role("button", name="Dismiss").click()
        await see(page, "which would be dismissed too")
        assert [job.state async for job in room.queue("q", workers=["packer"]).jobs()] == ["failed"]


async def test_all_messages_wait_for_the_first_worker(chat: Chat, monkeypatch: pytest.MonkeyPatch) -> None:
    page, room = chat
    monkeypatch.setattr("unibus.apps.ui.views.jobs.DEFAULT_LATE", 0)
    texts = [f"order {number}" for number in range(111)]
    await room.send(texts[0])
    first_stored_by = time.time()
    await asyncio.gather(*map(room.send_nowait, texts[1:]))
    async with page.expect_response("**/jobs?*") as response:
        await press(page, "Jobs")
    await expect(row(page, "Any queue")).to_contain_text("111 waiting")
    await expect(row(page, "Any queue")).to_contain_text("late")
    view = await (await response.value).json()
    assert view["as_of"] - view["queues"][0]["age"] < first_stored_by

    await expect(page.locator(".job code")).to_have_text(texts[:50])
    await press(page, "Next")
    await expect(page.locator(".job code")).to_have_text(texts[50:100])
    await expect(row(page, "order 50")).to_be_in_viewport()
    await press(page, "Next")
    await expect(page.locator(".job code")).to_have_text(texts[100:])

    await room.queue("mail").enqueue("welcome")
    await expect(row(page, "mail")).to_contain_text("1 waiting")
    await expect(row(page, "Any queue")).to_contain_text("111 waiting")
    await check_variants(page, "jobs-no-worker", "No worker has started in this room")
    async with working(room.queue("upper"), Recorder()):
        await expect(row(page, "upper")).to_be_visible()
        await expect(row(page, "Any queue")).to_have_count(0)
        await press(page, "upper")
        await see(page, "No unfinished jobs in upper")


async def test_a_killed_workers_lease_expires(chat: Chat, node: RunningBus, tmp_path: Path) -> None:
    page, room = chat
    await room.queue("q").enqueue("piano")
    await press(page, "Jobs")
    bob = CliUser(tmp_path / "bob")
    profile = account_of("bob", node.url, tmp_path).profile
    assert profile is not None
    # The command ends with its worker, whose pipe it writes to.
    command = ("work", "ops", "--queue", "q", "--lease", "3", "--", "sh", "-c", "while echo; do sleep 1; done")
    worker = bob.start("--url", node.url, "--identity", str(profile.identity), *command)
    await expect(row(page, "piano")).to_contain_text("running")
    worker.kill()
    await expect(row(page, "piano")).to_contain_text("lease expired")
    await check_all_variants(page, "jobs-expired", "1 job whose worker has stopped responding")
    async with working(room.queue("q"), Recorder()):
        await see(page, "No unfinished jobs in q")


async def test_dismiss_keeps_the_jobs_that_fail_while_its_dialog_is_open(chat: Chat) -> None:
    page, room = chat
    may_fail = asyncio.Event()

    async def fail(job: Message) -> None:
        if job.text == "earlier":
            await may_fail.wait()
        raise JobError("no stock")

    await room.set_role("ada", "owner")
    queue = room.queue("q")
    async with working(queue, fail, attempts=1, concurrency=2):
        for text in ("earlier", "seen", "seen too"):
            await queue.enqueue(text)
        await press(page, "Jobs")
        await expect(row(page, "2 failed 1 running")).to_be_visible()
        await press(page, "Dismiss")
        await check_all_variants(page, "jobs-dismiss", "Dismiss 2 failed jobs of q?")
        may_fail.set()
        await queue.enqueue("later")
        await wait_for_jobs(queue, ["failed"] * 4)
        await submit(page, "Dismiss")
        await expect(page.locator(".job code")).to_have_text(["earlier", "later"])
        assert [job.message.text async for job in queue.jobs()] == ["earlier", "later"]


async def test_a_request_that_hangs_is_not_live(chat: Chat) -> None:
    page, room = chat
    async with working(room.queue("q"), Recorder()):
        await press(page, "Jobs")
        await see(page, "No job has failed or is late")
        is_hanging = asyncio.Event()
        await page.route("**/jobs?*", lambda _: is_hanging.set())
        await is_hanging.wait()
        await page.evaluate("() => { const now = Date.now; Date.now = () => now() + 60_000; }")
        await check_all_variants(page, "jobs-stale", "Not live")
        await expect(page.get_by_text("No job has failed or is late")).to_have_count(0)
        await page.unroute_all(behavior="ignoreErrors")


async def test_a_retry_is_shown_and_its_age_outlasts_the_page(
    chat: Chat, node: RunningBus, open_page: OpenPage, tmp_path: Path
) -> None:
    page, room = chat
    await room.set_role("ada", "owner")
    queue = room.queue("q")
    async with working(queue, Recorder(), attempts=1):
        await queue.enqueue("fail")
        await press(page, "Jobs", "Retry")
        await see(page, "and failed again")
    before_retry = time.time()
    await press(page, "Retry")
    await expect(row(page, "Retried")).to_contain_text("waiting")

    other = await open_page(account_of("bob", node.url, tmp_path))  # an interface that has not seen the job fail
    async with other.expect_response("**/jobs?*") as response:
        await press(other, "Jobs")
    view = await (await response.value).json()
    (job,) = view["jobs"]
    assert job["stored_at"] < before_retry < job["retried_at"]
    assert view["as_of"] - view["queues"][0]["age"] == pytest.approx(job["retried_at"])
    await expect(row(other, "Retried")).to_contain_text("waiting")


async def test_every_failure_is_listed_with_its_id_and_a_link(chat: Chat) -> None:
    page, room = chat
    await room.set_role("ada", "owner")
    queue = room.queue("q")
    ids = [await queue.enqueue("fail") for _ in range(52)]
    async with working(queue, Recorder(), attempts=1):
        await wait_for_jobs(queue, ["failed"] * 52)
    await press(page, "Jobs")
    await expect(page.locator(".job a")).to_have_text(ids[:50])
    await press(page, "Next")
    await expect(page.locator(".job a")).to_have_text(ids[50:])
    await check_all_variants(page, "jobs-page", "Jobs 51 to 52 of 52")
    await press(row(page, ids[51]), "Retry")
    await expect(row(page, ids[51])).to_contain_text("waiting")
    await page.get_by_role("link", name=ids[50]).click()
    await expect(page.locator(".revealed")).to_contain_text("fail")


async def test_a_delayed_job_is_shown_apart_until_it_is_cancelled(chat: Chat) -> None:
    page, room = chat
    await room.set_role("ada", "owner")
    job_id = await room.queue("q").enqueue("reminder", delay=86_400)
    await press(page, "Jobs")
    await see(page, "1 delayed")
    await expect(row(page, job_id)).to_contain_text("Due ")
    await expect(page.locator(".job a")).to_have_count(0)  # the chat does not show the job
    await room.queue("q").cancel(await room.queue("q").job(job_id))
    await expect(row(page, job_id)).to_have_count(0)


async def test_progress_is_shown_as_text(chat: Chat) -> None:
    page, room = chat
    await room.set_role("ada", "owner")

    async def export(job):
        await job.progress("<b>40</b> of 120")
        await asyncio.Event().wait()

    async with working(room.queue("q"), export):
        job_id = await room.queue("q").enqueue("export")
        await press(page, "Jobs")
        await expect(row(page, job_id)).to_contain_text("Progress: <b>40</b> of 120")

"""Jobs over HTTP."""

import asyncio
import os
import secrets
import time
from asyncio.subprocess import PIPE
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock, patch

import pytest

from tests.support.builders import identity
from tests.support.checks import HOURLY
from tests.support.gateway import AppBus, serve_gateway
from tests.support.internals import session_of
from tests.support.paths import ROOT
from tests.support.polling import eventually
from tests.support.queues import wait_for_state, working
from unibus import IdempotentSender, Profile, Room, connect
from unibus._errors import UnreachableError
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.tokens import Budget, QueueAccess, Token
from unibus.apps.gateway import access, overruns
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.routes.jobs import JobRoutes
from unibus.client._queues import results
from unibus.client._queues.log import QueueLog
from unibus.client.room import address_to_queue
from unibus.errors import JobError

MAIL = "/v1/jobs/orders/mail"


@dataclass
class Shop:
    """A new room of ada's, which its tokens call orders. Its name is also the name of the first token."""

    room: Room
    gateway: LocalGateway
    secret: str = ""

    def add_token(self, name, *, workers=("ada",), **fields):
        queues = [
            QueueAccess(room="orders", room_id=self.room.id, name=queue, workers=workers) for queue in ("mail", "sms")
        ]
        return self.gateway.tokens.add(Token(name=name, **{"queues": queues} | fields))


@pytest.fixture
async def shop(app_bus: AppBus):
    async with connect(app_bus.url, app_bus.ada) as ada:
        room = await ada.create_room(secrets.token_hex(4))
        await room.add("app")
        shop = Shop(room, LocalGateway(Profile("app", app_bus.url, app_bus.app.identity)))
        shop.secret = shop.add_token(room.name)
        yield shop


@pytest.fixture
async def http(app_bus: AppBus, shop: Shop):
    async with serve_gateway(app_bus, shop.secret) as session:
        yield session


def bearer(secret):
    return {"Authorization": f"Bearer {secret}"}


async def call(request, status=200):
    async with request as response:
        assert response.status == status, await response.text()
        return await response.json()


async def submit(http, path=MAIL, data="tea", **options):
    return (await call(http.post(path, data=data, **options)))["id"]


async def wait_for(http, job_id, **expected):
    async def look_up():
        job = await call(http.get(f"{MAIL}/{job_id}"))
        return job if expected.items() <= job.items() else None

    return await eventually(look_up)


async def test_a_job_runs_only_in_its_queue_and_shows_progress_and_result(shop, http):
    may_finish = asyncio.Event()
    refunds = []

    async def send_mail(job):
        await job.progress({"done": 1})
        await may_finish.wait()
        return {"to": job.json()["to"], "source": job.source, "type": job.content_type}

    async def refund(job):
        refunds.append(job.text)

    job_id = (await call(http.post(MAIL, json={"to": "zoë"})))["id"]
    empty = dict.fromkeys(("due_at", "progress", "error", "result"))
    assert await call(http.get(f"{MAIL}/{job_id}")) == {"id": job_id, "state": "waiting", "attempts": 0} | empty
    async with working(shop.room.queue("mail"), send_mail), working(shop.room.queue("refund"), refund):
        await wait_for(http, job_id, state="running", attempts=1, progress={"done": 1})
        may_finish.set()
        result = (await wait_for(http, job_id, state="done"))["result"]
        await shop.room.queue("refund").submit("own")
    reply = (await shop.room.queue("mail").job(job_id)).reply
    assert reply.json() == {"to": "zoë", "source": shop.room.name, "type": "application/json"}
    assert result == {"handle": "ada", "content_type": "application/json", "text": reply.text}
    assert refunds == ["own"]


async def test_failures_and_binary_results(shop, http):
    async def handle(job):
        if not job.data:
            raise JobError("no address", retry=False)
        return b"\xff"

    async with working(shop.room.queue("mail"), handle):
        await wait_for(http, await submit(http, data=""), state="failed", error="no address")
        assert (await wait_for(http, await submit(http), state="done"))["result"]["base64"] == "/w=="


async def test_every_form_of_a_delay_is_obeyed(shop, http):
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    forms = [{"params": {"delay": "86400"}}, {"params": {"delay": "1d"}}, {"params": {"at": tomorrow.isoformat()}}]
    for form in (*forms, {"headers": {"X-Delay": "24h", "Queue": "mail"}}):
        job = await call(http.get(f"{MAIL}/{await submit(http, **form)}"))
        assert tomorrow <= datetime.fromisoformat(job["due_at"]) <= datetime.now(UTC) + timedelta(days=1, seconds=1)
    assert await shop.room.history() == []

    async def tell_time(_job):
        return str(time.time())

    submitted_at = time.time()
    async with working(shop.room.queue("mail"), tell_time):
        job = await wait_for(http, await submit(http, f"{MAIL}?delay=0.5"), state="done")
    assert float(job["result"]["text"]) >= submitted_at + 0.5


async def test_bad_requests_store_nothing(shop, http):
    await shop.room.set_retention(max_age=10 * 86400, max_bytes=None)
    refusals = {
        f"{MAIL}?delay=soon": "invalid delay",
        f"{MAIL}?delay=-1": "invalid delay",
        f"{MAIL}?delay=1h&delay=0": "invalid delay",
        f"{MAIL}?delay=1h&at=2030-01-01T00:00Z": "invalid delay",
        f"{MAIL}?at=2030-01-01T00:00": "with a zone",
        f"{MAIL}?at=": "empty parameter",
        f"{MAIL}?countdown=60": "'countdown'",
        f"{MAIL}?delay={'9' * 400}": "at most 366 days",
        f"{MAIL}?at=9999-12-31T23:59-23:00": "at most 366 days",
        f"{MAIL}?delay=6d": "at most half",
        f"{MAIL}?queue=sms": "contradicts",
    }
    for path, text in refusals.items():
        assert text in (await call(http.post(path, data="tea"), 400))["error"], path
    await call(http.post(MAIL, data=b"\xff"), 400)
    await call(http.post(MAIL, data="x" * 600_000), 413)
    for path in ("/v1/jobs/orders/refund", "/v1/jobs/ops/mail", "/orders", f"/{shop.room.id}"):
        await call(http.post(path, data="tea"), 403)
    await call(http.get("/orders/json?poll=1"), 403)
    assert "POST /v1/jobs/ROOM/QUEUE" in (await call(http.post("/v1/jobs/orders"), 404))["error"]
    await call(http.get(f"{MAIL}/nonsense"), 404)
    assert await address_to_queue(shop.room, "mail").history() == []  # this view has the delayed jobs too


async def test_no_other_route_ignores_a_queue_or_a_delay(shop, http):
    name = secrets.token_hex(4)
    rooms = {"orders": shop.room.id}
    secret, ping_url = shop.gateway.add(Token(name=name, read=rooms, write=rooms), HOURLY)
    ping_path = ping_url.removeprefix(shop.gateway.url)
    posts = ("/orders", "/", "/message", "/orders/slack", "/orders/grafana", "/v1/ask/orders", ping_path)
    routes = [*(("POST", path) for path in posts), ("DELETE", "/orders/disk"), ("GET", "/orders/json")]
    for option, value in (("queue", "mail"), ("delay", "1h")):
        for method, path in routes:
            for query, headers in (({option: value}, {}), ({}, {f"X-{option}": value})):
                async with http.request(method, path, params=query, headers=bearer(secret) | headers) as response:
                    assert (response.status, f"only a job has a {option}" in await response.text()) == (400, True), path
        for path in ("/", "/orders"):
            body = {"topic": "orders", "message": "tea", option: value}
            assert "only a job" in (await call(http.post(path, json=body, headers=bearer(secret)), 400))["error"]
    assert await shop.room.history() == []
    await call(http.post("/orders?delay=0", json={"queue": "is data here"}, headers=bearer(secret)))


async def test_idempotency_keys_belong_to_one_token(app_bus, shop):
    key = {"Idempotency-Key": "order 17"}
    later = f"{MAIL}?delay=1h"
    async with serve_gateway(app_bus, shop.secret) as http:
        (job_id,) = set(await asyncio.gather(*(submit(http, later, headers=key) for _ in range(5))))
    secret, _ = shop.gateway.tokens.replace_secrets(shop.room.name)
    async with serve_gateway(app_bus, secret) as http:
        assert await submit(http, later, headers=key) == job_id
        for path, data in ((later, "coffee"), (MAIL, "tea"), (f"{MAIL}?delay=2h", "tea")):
            await call(http.post(path, data=data, headers=key), 422)
        ids = {job_id, await submit(http, "/v1/jobs/orders/sms?delay=1h", headers=key)}
        ids.add(await submit(http, later, headers=key | bearer(shop.add_token(secrets.token_hex(4)))))
        shop.gateway.tokens.revoke(shop.room.name)
        successor = bearer(shop.add_token(shop.room.name))
        ids.add(await submit(http, later, headers=key | successor))
        await call(http.get(f"{MAIL}/{job_id}", headers=successor))
    assert len(ids) == 4


async def test_a_cancelled_job_frees_its_key(shop, http):
    key = {"Idempotency-Key": "order 17"}
    cancelled = await submit(http, headers=key)
    await shop.room.queue("mail").cancel(cancelled)
    job_id = await submit(http, data="coffee", headers=key)
    assert (await shop.room.queue("mail").job(job_id)).message.text == "coffee"
    assert await submit(http, data="coffee", headers=key) == job_id


async def test_a_retry_without_a_key_takes_over_a_job_in_doubt(shop, http, monkeypatch):
    send = IdempotentSender.send
    stored = []

    async def lose_acknowledgement(*arguments, **options):
        stored.append(await send(*arguments, **options))
        raise UnreachableError("no acknowledgement")

    with monkeypatch.context() as patch:
        patch.setattr(IdempotentSender, "send", lose_acknowledgement)
        await call(http.post(f"{MAIL}?delay=1h", data="tea"), 503)
    job = await shop.room.queue("mail").job(await submit(http, f"{MAIL}?delay=1h"))
    assert job.message.id == stored[0].id


async def test_a_token_sees_only_its_own_jobs_and_its_workers_results(shop, http):
    async def handle(_job):
        return "sent"

    queue = shop.room.queue("mail")
    distrustful = bearer(shop.add_token(secrets.token_hex(4), workers=["app"]))
    job_id = await submit(http, headers=distrustful)
    imitation = await queue.enqueue("tea", source=shop.room.name)
    async with working(queue, handle):
        await wait_for_state(queue, imitation, "done")
    for other_id in (job_id, imitation):
        assert "has not submitted" in (await call(http.get(f"{MAIL}/{other_id}"), 404))["error"]
    error = await call(http.get(f"{MAIL}/{job_id}?worker=ada", headers=distrustful), 403)
    assert "only the results of app" in error["error"]
    await call(http.get(f"/v1/jobs/orders/sms/{await submit(http)}"), 404)


async def test_reads_use_up_only_their_tokens_allowance(app_bus, shop, monkeypatch):
    monkeypatch.setattr(access, "READ_BURST", 2)
    monkeypatch.setattr(access, "READ_RATE", 0.001)
    monkeypatch.setattr(results, "IDLE_TIMEOUT", 600)
    other = bearer(shop.add_token(secrets.token_hex(4)))
    async with serve_gateway(app_bus, shop.secret, rate=100) as http:
        first, second, third = [await submit(http) for _ in range(3)]
        for job_id, status in ((first, 200), (second, 200), (third, 429), (first, 200)):
            await call(http.get(f"{MAIL}/{job_id}"), status)
        await call(http.delete(f"{MAIL}/{first}"), 429)
        await submit(http)
        await call(http.get(f"{MAIL}/{await submit(http, headers=other)}", headers=other))


async def test_fifty_pages_poll_without_reading_the_room(app_bus, shop, monkeypatch):
    monkeypatch.setattr(access, "READ_RATE", 0.001)
    monkeypatch.setattr(results, "IDLE_TIMEOUT", 600)
    may_finish = asyncio.Event()

    async def export(job):
        await job.progress(job.text)
        await may_finish.wait()
        return job.text

    async with serve_gateway(app_bus, shop.secret, rate=100_000) as http:
        earlier = [await submit(http, data=str(number)) for number in range(5)]
        await asyncio.gather(*(call(http.get(f"{MAIL}/{job_id}")) for job_id in earlier))
        job_ids = earlier + [await submit(http, data=str(number)) for number in range(5, 50)]
        async with working(shop.room.queue("mail"), export, concurrency=50):
            await wait_for(http, job_ids[-1], state="running")
            with patch.object(QueueLog, "read", autospec=True, side_effect=QueueLog.read) as read:
                for _ in range(3):
                    await asyncio.gather(*(wait_for(http, job_id, progress=str(n)) for n, job_id in enumerate(job_ids)))
                may_finish.set()
                for _ in range(3):
                    jobs = await asyncio.gather(*(wait_for(http, job_id, state="done") for job_id in job_ids))
    assert [job["result"]["text"] for job in jobs] == [str(number) for number in range(50)]
    gateway_reads = [args for args, _ in read.call_args_list if args[0].session is not session_of(shop.room)]
    assert len(gateway_reads) <= len(earlier)  # for the results of the jobs from before the first lookup


async def test_a_remembered_job_or_result_can_be_deleted(shop, http):
    async def handle(_job):
        return "sent"

    queue = shop.room.queue("mail")
    async with working(queue, handle):
        job_id = await submit(http)
        await wait_for(http, job_id, state="done")
        await wait_for_state(queue, job_id, "done")
    await (await queue.job(job_id)).reply.delete()
    await wait_for(http, job_id, state="done", result=None)
    await queue.cancel(job_id)

    async def is_gone():
        async with http.get(f"{MAIL}/{job_id}") as response:
            return response.status == 404

    await eventually(is_gone)


async def test_a_token_cancels_only_its_own_jobs(shop, http):
    interrupted = asyncio.Event()

    async def hang(_job):
        try:
            await asyncio.Event().wait()
        finally:
            interrupted.set()

    queue = shop.room.queue("mail")
    async with working(queue, hang):
        job_id = await submit(http)
        await wait_for(http, job_id, state="running")
        await call(http.delete(f"{MAIL}/{job_id}", headers=bearer(shop.add_token(secrets.token_hex(4)))), 404)
        for other_id in (await queue.enqueue("tea", delay=3600, source=shop.room.name), "nonsense"):
            await call(http.delete(f"{MAIL}/{other_id}"), 404)
        assert not interrupted.is_set()
        for _ in range(2):
            assert await call(http.delete(f"{MAIL}/{job_id}")) == {"id": job_id}
        await interrupted.wait()
        await call(http.get(f"{MAIL}/{job_id}"), 404)


def list_job_requests(job_id):
    """Return the method and the path of every route, so that a new route is tested too."""
    routes = JobRoutes(Mock(), Mock(), Mock()).routes()
    return [(route.method, route.path.format(topic="orders", name="mail", job=job_id)) for route in routes]


async def test_no_route_serves_a_token_whose_user_has_left(app_bus, shop, http):
    handle = f"leaver-{secrets.token_hex(4)}"
    async with connect(app_bus.url, app_bus.ada) as ada:
        await ada.admin.add_user(handle, identity(handle).card())
        user = ada.find_user(handle).id
    await shop.room.add(handle)
    headers = bearer(shop.add_token(handle, user=user, handle=handle))
    job_id = await submit(http, headers=headers)
    await call(http.get(f"{MAIL}/{job_id}", headers=headers))
    await shop.room.remove(handle)
    for method, path in list_job_requests(job_id):
        assert handle in (await call(http.request(method, path, data="tea", headers=headers), 403))["error"], method
    assert [message.text for message in await shop.room.history()] == ["tea"]


async def test_no_route_serves_a_token_that_is_revoked_while_its_body_is_held_back(shop, http, monkeypatch):
    open_room = Bus.room
    is_held = asyncio.Event()
    is_revoked = asyncio.Event()

    async def hold_body():
        yield b"cof"
        await is_revoked.wait()
        yield b"fee"

    async def open_room_later(bus, room_id):
        """Stop a route that does not wait for its body."""
        if room_id == shop.room.id:
            is_held.set()
            await is_revoked.wait()
        return await open_room(bus, room_id)

    async def announce_read(*arguments):
        is_held.set()
        return await read_body(*arguments)

    read_body = access.AccessControl.read_body
    name = shop.room.name
    job_id = await submit(http)
    monkeypatch.setattr(Bus, "room", open_room_later)
    monkeypatch.setattr(access.AccessControl, "read_body", announce_read)
    secret = shop.secret
    for method, path in list_job_requests(job_id):
        is_held.clear()
        is_revoked.clear()
        request = asyncio.create_task(call(http.request(method, path, data=hold_body(), headers=bearer(secret)), 401))
        await is_held.wait()
        secret, _ = shop.gateway.tokens.replace_secrets(name)
        is_revoked.set()
        await request
    assert [message.text for message in await shop.room.history()] == ["tea"]


async def test_the_alert_about_a_budget_is_no_job(shop, http, ops, monkeypatch):
    monkeypatch.setattr(overruns, "POLL_INTERVAL", 0.05)
    small = Budget(messages=1000)
    name = secrets.token_hex(4)
    secrets_by_order = (
        shop.add_token(f"silent {name}", budget=small),
        shop.add_token(name, budget=small, write={"ops": ops.id}),
    )
    for secret in secrets_by_order:
        await submit(http, headers=bearer(secret))
        assert "budget" in (await call(http.post(MAIL, data="tea", headers=bearer(secret)), 429))["error"]

    async def is_announced():
        return any(message.alert and message.alert.title.startswith(name) for message in await ops.history())

    await eventually(is_announced)
    assert [message.text for message in await shop.room.history()] == ["tea", "tea"]


async def test_token_add_grants_queues_and_nothing_else(app_bus, shop, http):
    add = ("gateway", "token", "add", secrets.token_hex(4))
    queue = f"--queue={shop.room.name}/mail"
    for flags, status, text in (
        ((queue,), 1, "unibus queue workers"),
        (("--write=ops", "--worker=ada"), 2, "--queue"),
        (("--queue=mail", "--worker=ada"), 2, "orders/mail"),
        ((f"{queue}!", "--worker=ada"), 1, "invalid queue name"),
        ((queue, "--worker=nobody"), 1, "is not a user"),
        ((queue, "--worker=ada", f"--write={shop.room.id}"), 1, "cannot also publish"),
    ):
        assert text in app_bus.app.run_error(*add, *flags, status=status)
    (token,) = app_bus.app.run_json(*add, queue, "--worker=ada")
    assert (token["read"], token["write"]) == ({}, {})  # all that a gateway without queues would grant
    assert f"{shop.room.name}/mail" in app_bus.app.run_ok("gateway", "token", "list")
    for room in (shop.room.name, shop.room.id):
        await submit(http, f"/v1/jobs/{room}/mail", headers=bearer(token["token"]))


@pytest.mark.root
async def test_a_token_without_workers_follows_an_owners_declaration(app_bus, shop, http):
    async def shout(job):
        return job.text.upper()

    await shop.room.queue("mail").set_workers("ada")
    (token,) = app_bus.app.run_json("gateway", "token", "add", secrets.token_hex(4), f"--queue={shop.room.id}/mail")
    path = f"/v1/jobs/{shop.room.id}/mail"
    job_id = await submit(http, path, headers=bearer(token["token"]))
    async with working(shop.room.queue("mail"), shout):
        await wait_for_state(shop.room.queue("mail"), job_id, "done")

    async def read_result():
        return (await call(http.get(f"{path}/{job_id}", headers=bearer(token["token"]))))["result"]

    assert (await eventually(read_result))["text"] == "TEA"


async def test_node_example(app_bus, shop):
    example = str(ROOT / "examples/jobs.mjs")
    secret = shop.add_token(secrets.token_hex(4), workers=["app"])
    worker = app_bus.app.start("work", shop.room.id, "--queue=mail", "--allow=app", "--", "node", example, "work")
    async with serve_gateway(app_bus, secret) as http:
        url = (await http.head("/v1/health")).url.with_path(MAIL)
        arguments = (example, str(url), "good morning", "to be continued", "")
        client = await asyncio.create_subprocess_exec(
            "node", *arguments, env=os.environ | {"TOKEN": secret}, stdout=PIPE
        )
        output, _ = await client.communicate()
    worker.terminate()
    assert app_bus.app.finish(worker).status == 0
    assert output.decode().splitlines() == ["{ words: 2 }", "{ words: 3 }", "{ words: 0 }"]


@pytest.mark.root
async def test_node_example_ends_a_failed_attempt_with_its_error():
    example = str(ROOT / "examples/jobs.mjs")
    attempt = await asyncio.create_subprocess_exec("node", example, "work", stdin=PIPE, stderr=PIPE)
    _, errors = await attempt.communicate(b"not JSON")
    assert attempt.returncode == 1
    assert errors.decode().splitlines()[-1].startswith("SyntaxError")

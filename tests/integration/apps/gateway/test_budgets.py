"""Each source stores only as much as its budget allows, and its room is told when it exceeds that."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest

from tests.support.bus import run_bus
from tests.support.checks import Source, add_source
from tests.support.gateway import AppBus, populate, serve_gateway
from tests.support.polling import eventually
from unibus import IdempotentSender, Message, connect
from unibus._errors import UnreachableError
from unibus._machine import disk_reserve
from unibus.apps._sources.tokens import Budget
from unibus.apps.gateway import budgets, checks, overruns
from unibus.server.broker.stream.disk import disk_usage

pytestmark = pytest.mark.changes_bus

SMALL = Budget(messages=40_000, files=200_000)
LONG_TEXT = "x" * 30_000  # fits once
LOG_LINES = b"a line of a log\n" * 6000  # fits the budget for files once
URGENT = {"Priority": "5"}


@pytest.fixture
async def source(app_bus: AppBus, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Source]:
    monkeypatch.setattr(overruns, "POLL_INTERVAL", 0.05)
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        source.gateway.tokens.set_budget(source.name, SMALL)
        yield source


@pytest.fixture
async def http(app_bus: AppBus, source: Source) -> AsyncIterator[aiohttp.ClientSession]:
    async with serve_gateway(app_bus, source.secret) as session:
        yield session


async def exhaust(request: Callable[[], Awaitable[aiohttp.ClientResponse]]) -> int:
    """Repeat a request until the budget refuses it, and return how often its message was stored."""
    for count in range(100):
        response = await request()
        text = await response.text()
        if response.status != 200 and "the message is stored" not in text:
            assert response.status == 429, text
            assert "exceeds its budget" in text
            assert int(response.headers["Retry-After"]) > 0
            return count
    pytest.fail("the request was never refused")


async def wait_for_alert(source: Source) -> None:
    def is_announced() -> bool:
        overrun = source.gateway.status.load().overruns.get(source.name)
        return overrun is not None and overrun.is_announced

    await eventually(is_announced)


async def read_budget_alerts(source: Source) -> list[Message]:
    return [message for message in await source.room.history(1000) if message.source is None]


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "", ""),
        ("POST", "?priority=5", "fire"),
        ("POST", "?filename=a", "file"),
        ("POST", "?tags=" + "t" * 5000, ""),
        ("POST", "/slack", '{"text": "hello"}'),
        ("POST", "/message", '{"message": "hello"}'),
        ("PUT", "/disk/clear", ""),
        ("DELETE", "/disk", ""),
    ],
    ids=["empty", "urgent", "file", "headers", "slack", "gotify", "clear", "delete"],
)
async def test_every_message_is_charged(
    source: Source, http: aiohttp.ClientSession, method: str, path: str, body: str
) -> None:
    count = await exhaust(partial(http.request, method, f"/{source.name}{path}", data=body))
    assert 0 < count * len(path + body + " ") < SMALL.messages


async def test_a_budget_refills(source: Source, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budgets, "REFILL_SECONDS", 3)
    while (response := await http.post(f"/{source.name}", data=LONG_TEXT)).status == 200:
        await response.read()
    await asyncio.sleep(int(response.headers["Retry-After"]))
    assert (await http.post(f"/{source.name}", data=LONG_TEXT)).status == 200


async def test_only_a_new_question_is_charged(source: Source, http: aiohttp.ClientSession) -> None:
    ask = partial(http.post, f"/v1/ask/{source.name}?from=ada&wait=1", data="Deploy?")
    assert (await ask(headers={"Idempotency-Key": "a"})).status == 409
    await exhaust(partial(http.post, f"/{source.name}"))
    assert await exhaust(ask) == 0
    assert (await ask(headers={"Idempotency-Key": "a"})).status == 409


async def test_retries_in_an_outage_are_free(
    source: Source, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_args: object, **_options: object) -> None:
        raise UnreachableError("the bus is down")

    with monkeypatch.context() as outage:
        outage.setattr(IdempotentSender, "send", fail)
        for _ in range(3):
            assert (await http.post(f"/{source.name}", data=LONG_TEXT)).status == 503
    assert await exhaust(partial(http.post, f"/{source.name}", data=LONG_TEXT)) == 1


async def test_the_reserve_admits_an_emergency(source: Source, http: aiohttp.ClientSession) -> None:
    await exhaust(partial(http.delete, f"/{source.name}/noise"))
    fire = partial(http.post, f"/{source.name}/fire", headers=URGENT | {"Title": "Fire", "Idempotency-Key": "a"})
    event = await (await fire(data=LONG_TEXT)).json()
    (message,) = await source.room.frame_messages(event["id"])
    assert message.text == event["message"]
    assert "shortened, because this source is over its budget" in message.text
    assert len(message.text) < 600
    assert "Fire" in [state.message.headers["title"] for state in await source.open_alerts()]

    assert (await (await fire(data=LONG_TEXT)).json())["id"] == event["id"]
    assert (await fire(data=LONG_TEXT + "!")).status == 422


async def test_a_storm_of_urgent_alerts_can_be_resolved(source: Source, http: aiohttp.ClientSession) -> None:
    await exhaust(partial(http.post, f"/{source.name}/fire", headers=URGENT))
    assert (await http.delete(f"/{source.name}/fire")).status == 200
    assert not [state for state in await source.open_alerts() if state.message.source]


async def test_the_text_arrives_without_a_file_over_the_budget(source: Source, http: aiohttp.ClientSession) -> None:
    async def upload(key: str, size: int) -> int:
        path = f"/{source.name}?filename=door.jpg&message=Motion&click=https://example.org/"
        response = await http.put(path, data=bytes(size), headers={"Idempotency-Key": key})
        assert response.ok or "the message is stored, but its file is not" in await response.text()
        return response.status

    assert await upload("larger than the budget", 300_000) == 413
    assert await upload("first", 100_000) == await upload("first", 100_000) == 200
    assert await upload("second", 100_000) == await upload("second", 100_000) == 413
    _, _, second = (message for message in await source.messages() if message.source)
    assert second.text.startswith("Motion\n(the attached file was dropped, because this source is over its budget")
    assert len(await source.room.blobs()) == 1
    await wait_for_alert(source)


async def test_a_bare_body_over_the_budget_is_refused_for_free(
    source: Source, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    send_batch = partial(http.post, f"/{source.name}", data=LOG_LINES)
    assert "attachment" in await (await send_batch()).json()
    responses = [await send_batch() for _ in range(20)]
    for response in responses:
        assert response.status == 429
        assert "of files a day" in await response.text()
    assert (await http.post(f"/{source.name}", data=LONG_TEXT)).status == 200
    await wait_for_alert(source)

    later = time.monotonic() + int(responses[-1].headers["Retry-After"])
    monkeypatch.setattr(budgets, "time", SimpleNamespace(monotonic=lambda: later))
    assert "attachment" in await (await send_batch()).json()
    assert len([message for message in await source.messages() if message.source]) == 3


async def test_a_bare_body_is_not_charged_if_its_message_is_refused(
    source: Source, http: aiohttp.ClientSession
) -> None:
    await exhaust(partial(http.post, f"/{source.name}"))
    assert await exhaust(partial(http.post, f"/{source.name}", data=LOG_LINES)) == 0
    assert "attachment" in await (await http.post(f"/{source.name}", data=LOG_LINES, headers=URGENT)).json()


async def test_every_other_alert_arrives_without_its_body(source: Source, http: aiohttp.ClientSession) -> None:
    url = f"/{source.name}"
    assert await exhaust(partial(http.post, url, data=LOG_LINES)) == 1
    requests = [
        partial(http.post, f"{url}/disk", data=LOG_LINES),
        partial(http.post, url, data=b"\xff\xd8\xff" + LOG_LINES),
        partial(http.post, url, data=LOG_LINES, headers={"Content-Type": "image/heic"}),
    ]
    for header in ("Title", "Message", "Priority", "Tags", "Filename", "X-Sequence-Id"):
        requests.append(partial(http.post, url, data=LOG_LINES, headers={header: "3"}))
    for request in requests:
        response = await request()
        assert response.status == 413, request
        assert "because this source is over its budget for files" in (await response.json())["error"]
    texts = [message.text for message in await source.messages()]
    assert sum("the attached file was dropped" in text for text in texts) == len(requests)


async def test_the_text_arrives_if_a_file_cannot_be_buffered(
    source: Source, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_reserve, "reserve_size", lambda total: total)
    response = await http.put(f"/{source.name}?filename=a&message=Motion", data=bytes(900_000))
    assert response.status == 413
    (message,) = await source.messages()
    assert message.text.startswith("Motion\n(the attached file was dropped")
    assert "low on disk space" in message.text
    assert await source.room.blobs() == []


@pytest.mark.parametrize("ending", ["within its budget", "changed", "revoked"])
async def test_one_alert_outlasts_restarts_and_resolves_itself(
    app_bus: AppBus, source: Source, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    for _ in range(2):
        async with serve_gateway(app_bus, source.secret) as http:
            await exhaust(partial(http.post, f"/{source.name}", data=LONG_TEXT))
            await wait_for_alert(source)
            (alert,) = await read_budget_alerts(source)
            assert (await http.delete(f"/{source.name}/{alert.headers['sequence-id']}")).status == 200
    (alert,) = await read_budget_alerts(source)
    assert [state.message.id for state in await source.open_alerts()] == [alert.id]
    assert (alert.headers["title"], alert.headers["priority"]) == (f"{source.name} is over its budget", "5")

    if ending == "changed":
        source.gateway.set_budget(source.name, messages=2**20)
    elif ending == "revoked":
        source.gateway.tokens.revoke(source.name)
    else:
        monkeypatch.setattr(overruns, "QUIET_PERIOD", 0)
    async with serve_gateway(app_bus, source.secret):
        await eventually(lambda: source.name not in source.gateway.status.load().overruns)
    assert await source.open_alerts() == []
    _, resolution = await read_budget_alerts(source)
    assert ending in resolution.text


async def test_each_refusal_postpones_the_resolution(
    source: Source, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overruns, "RECORD_INTERVAL", 0)
    for _ in range(2):
        await exhaust(partial(http.post, f"/{source.name}", data=LONG_TEXT))
        await wait_for_alert(source)
    status = source.gateway.status
    token = source.gateway.tokens.get(source.name)
    first_end = status.load().overruns[source.name].started_at + overruns.QUIET_PERIOD
    await eventually(lambda: overruns.explain_end(status.load().overruns[source.name], token, first_end) is None)


async def test_an_administrator_raises_a_budget(app_bus: AppBus, source: Source, http: aiohttp.ClientSession) -> None:
    await exhaust(partial(http.post, f"/{source.name}", data=LONG_TEXT))
    set_budget = partial(app_bus.app.run, "--json", "gateway", "token", "budget", source.name)
    refused = await asyncio.to_thread(set_budget, "--messages", "50")
    assert "at least 1M" in refused.out + refused.err
    raised = await asyncio.to_thread(set_budget, "--messages", "50M")
    assert json.loads(raised.out) == {"name": source.name, "message_bytes": 50 * 2**20, "file_bytes": SMALL.files}
    assert (await http.post(f"/{source.name}", data=LONG_TEXT)).status == 200


@pytest.mark.parametrize("ends_well", [False, True])
async def test_a_flapping_check_reports_its_final_state(
    source: Source, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch, ends_well: bool
) -> None:
    monkeypatch.setattr(checks, "RETRY_INTERVAL", 0)
    for _ in range(10):
        assert (await http.post(f"{source.ping_path}/fail", data=LONG_TEXT)).status == 200
        assert (await http.get(source.ping_path)).status == 200
    await http.post(f"{source.ping_path}/fail", data="the last failure")
    if ends_well:
        await http.get(source.ping_path)
    await wait_for_alert(source)
    messages = await source.messages()
    assert len([message for message in messages if message.source]) == 4  # two shortened alerts, and their resolutions

    tomorrow = time.monotonic() + budgets.REFILL_SECONDS
    monkeypatch.setattr(budgets, "time", SimpleNamespace(monotonic=lambda: tomorrow))
    later = await source.wait_for_messages(len(messages) + (2 if ends_well else 1))
    assert "the last failure" in later[len(messages)].text
    is_down = any(state.message.source for state in await source.open_alerts())
    assert is_down != ends_well


@pytest.mark.timeout(600)
@pytest.mark.parametrize("secret", ["ping URL", "token"])
async def test_one_source_cannot_fill_the_smallest_store(tmp_path: Path, secret: str) -> None:
    """Each attack would store 36 MB, and the node refuses the gateway's messages from 32 MiB."""
    async with run_bus(tmp_path / "data", "--nats-max-store=64M", process=True) as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        async with connect(bus.url, bus.ada) as ada:
            noisy = await add_source(bus, ada)
            quiet = await add_source(bus, ada)
            async with serve_gateway(bus, noisy.secret) as http:
                for _ in range(1200):
                    if secret == "token":
                        await http.post(f"/{noisy.name}", data=LONG_TEXT, headers=URGENT)
                    else:
                        await http.post(f"{noisy.ping_path}/fail", data=b"\x80" * 10_000)  # each is stored as 3 bytes
                        await http.get(noisy.ping_path)
                headers = {"Authorization": f"Bearer {quiet.secret}"}
                assert (await http.post(f"/{quiet.name}", data="alert", headers=headers)).status == 200
                assert disk_usage(node.data_dir) < 16 * 2**20
                await wait_for_alert(noisy)
                if secret == "ping URL":
                    assert (await http.post(f"/{noisy.name}", data=LONG_TEXT)).status == 200

"""The gateway as a process, against a real daemon."""

import asyncio
import base64
import gzip
import io
import json
import re
import secrets
import socket
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import requests
from yarl import URL

from tests.support.advice import follow
from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.gateway import AppBus, populate, run_gateway, serve_gateway
from tests.support.pki import LocalCA
from unibus import Alert, Room, connect
from unibus.apps._web import LIMITS


@dataclass(frozen=True)
class Gateway:
    url: str
    writer: str
    reader: str


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


@pytest.fixture(scope="module")
def gateway(app_bus: AppBus) -> Iterator[Gateway]:
    # Large bodies count as many requests, and on a fast machine would use up the default rate.
    with run_gateway(app_bus.app, "--max-upload", "500K", "--timeout", "60", "--rate", "1000") as url:
        assert url.startswith("http://127.0.0.1:")
        yield Gateway(url, app_bus.add_token("writer", "--write", "ops"), app_bus.add_token("reader", "--read", "ops"))


@pytest.fixture
async def http(gateway: Gateway) -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(gateway.url, headers=bearer(gateway.writer)) as session:
        yield session


async def post(http: aiohttp.ClientSession, path: str, **options: Any) -> tuple[int, Any]:
    async with http.post(path, **options) as response:
        return response.status, await response.json()


async def read_event(response: aiohttp.ClientResponse) -> Any:
    async for line in response.content:
        if line.startswith(b"data: "):
            return json.loads(line[6:])
    return None


async def test_hostile_headers_do_not_stop_a_subscriber(gateway: Gateway, ops: Room) -> None:
    start = await ops.send("start")
    await ops.send("link", headers={"click": "//a][@", "attach": "//a][@"})
    await ops.send("title", headers={"title": "\x7f" * 15_000, "priority": "5"})  # six bytes each in JSON
    async with (
        aiohttp.ClientSession(gateway.url, headers=bearer(gateway.reader)) as http,
        http.get(f"/ops/json?poll=1&since={start}") as response,
    ):
        lines = (await response.read()).splitlines()
    assert [json.loads(line)["message"] for line in lines] == ["link", "title"]
    assert max(map(len, lines)) < 64 * 1024  # where ntfy's command line stops


async def test_a_long_link_does_not_overflow_the_response(http: aiohttp.ClientSession, ops: Room) -> None:
    link = "https://a.example/" + "a" * 5000
    async with http.post("/ops", data="long link", headers={"Click": link}) as response:
        assert len(await response.read()) <= 4096  # otherwise ntfy's command line reports a failure
    assert (await ops.history(1))[0].headers["click"] == link


@pytest.mark.parametrize("tls", [False, True])
async def test_idle_connections_are_evicted_but_subscribers_are_not(
    app_bus: AppBus, gateway: Gateway, tmp_path: Path, tls: bool
) -> None:
    authority = LocalCA(tmp_path)
    certificate, key = authority.server()
    flags = ("--tls-cert", str(certificate), "--tls-key", str(key)) if tls else ()
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=authority.ca))
    with run_gateway(app_bus.app, *flags) as url, ExitStack() as stack:
        async with (
            aiohttp.ClientSession(url, headers=bearer(gateway.writer), connector=connector) as http,
            http.get("/ops/sse", headers=bearer(gateway.reader)) as stream,
        ):
            assert (await read_event(stream))["event"] == "open"
            address = ("127.0.0.1", URL(url).port or 0)
            idle = [stack.enter_context(socket.create_connection(address, 30)) for _ in range(LIMITS.connections + 1)]
            assert idle[0].recv(1) == b""
            idle[-1].sendall(b"GET / HTTP/1.1 malformed\r\n\r\n")  # `run_gateway` checks that this is not logged
            assert (await post(http, "/ops", data="during a flood"))[0] == 200
            assert (await read_event(stream))["message"] == "during a flood"


async def test_responses_name_the_stored_messages(http: aiohttp.ClientSession, ops: Room) -> None:
    headers = {"Title": "Größe", "X-Priority": "high"}
    results = await asyncio.gather(*(post(http, "/ops?tags=a,+b", data=f"n{n}", headers=headers) for n in range(20)))
    messages = await ops.history(20)
    assert {str(m.position): m.text for m in messages} == {body["id"]: f"n{n}" for n, (_, body) in enumerate(results)}
    assert (messages[0].handle, messages[0].headers) == ("app", {"title": "Größe", "priority": "4", "tags": "a,b"})


async def test_files_and_long_bodies_are_attached(http: aiohttp.ClientSession, ops: Room, tmp_path: Path) -> None:
    for number, (query, content) in enumerate(
        [("?f=/var/a.txt", b"text"), ("", b"\xff\x00"), ("", secrets.token_hex(99_000).encode())]
    ):
        status, body = await post(http, f"/ops{query}", data=content)
        (message,) = await ops.history(1)
        assert message.attachment is not None
        assert (status, body["attachment"]["id"]) == (200, message.attachment.id)
        await ops.get_blob(message.attachment.id, tmp_path / str(number))
        assert (tmp_path / str(number)).read_bytes() == content


async def test_ways_to_authenticate(gateway: Gateway) -> None:
    basic = "Basic " + base64.b64encode(f"anyone:{gateway.writer}".encode()).decode()
    encoded = base64.urlsafe_b64encode(basic.encode()).decode().rstrip("=")
    async with aiohttp.ClientSession(gateway.url) as http:
        assert (await post(http, "/ops", headers={"Authorization": basic}))[1]["message"] == "triggered"
        assert (await post(http, f"/ops?token={gateway.writer}"))[0] == 200
        async with http.get(f"/ops/publish?auth={encoded}&message=from+a+link") as response:
            assert (await response.json())["message"] == "from a link"


async def test_latin_1_title(gateway: Gateway, ops: Room) -> None:
    headers = bearer(gateway.writer) | {"Title": "Größe"}
    response = await asyncio.to_thread(requests.post, f"{gateway.url}/ops", data="x", headers=headers, timeout=60)
    assert (response.status_code, (await ops.history(1))[0].headers) == (200, {"title": "Größe"})


async def test_links_are_text_in_the_room_and_buttons_for_ntfy(http: aiohttp.ClientSession, ops: Room) -> None:
    action = {"action": "view", "label": "Open", "url": "https://a.example/1"}
    _, event = await post(http, "/", json={"topic": "ops", "message": "down", "actions": [action]})
    assert (event["message"], event["actions"]) == ("down", [action | {"id": "0", "clear": False}])
    assert (await ops.history(1))[0].text == "down\n\nOpen: https://a.example/1"


async def test_templates(http: aiohttp.ClientSession, ops: Room, tmp_path: Path) -> None:
    grafana = {"title": "[FIRING:1] Disk", "message": "/var is full", "alerts": [{"status": "firing"}]}
    _, event = await post(http, "/ops?template=grafana&priority=5", json=grafana)
    assert (event["title"], event["message"], event["priority"]) == ("[FIRING:1] Disk", "/var is full", 5)
    _, event = await post(
        http, "/ops?tpl=yes&t={{.host}}&m={{ .error.text }}", json={"host": "db", "error": {"text": "x"}}
    )
    assert (event["title"], event["message"]) == ("db", "x")
    github = {"action": "opened", "issue": {"number": 7, "title": "Crash", "html_url": "https://a.example/7"}}
    _, event = await post(http, "/ops?template=github", json=github)
    assert (event["title"], event["click"]) == ("issue opened #7 Crash", "https://a.example/7")
    await ops.get_blob(event["attachment"]["id"], tmp_path / "payload")
    assert json.loads((tmp_path / "payload").read_text()) == github


async def test_every_route_takes_the_same_options(http: aiohttp.ClientSession, ops: Room) -> None:
    options = {"title": "Backup", "tags": "disk", "click": "https://a.example/", "sid": "job", "status": "resolved"}
    bodies: dict[str, dict[str, Any]] = {
        "/ops": {},
        "/": {"topic": "ops", "message": "x"},
        "/message": {"message": "x"},
        "/ops/slack": {"text": "x"},
        "/ops/alertmanager": {"alerts": [{}]},
        "/ops/github": {},
        "/ops?template=uptime-kuma": {"msg": "x"},
        "/ops?template=yes": {},
        "/ops/job/clear": {},
    }
    for path, body in bodies.items():
        (await http.put(path, params=options, json=body, raise_for_status=True)).close()
        alert = (await ops.history(1))[0].alert
        assert alert is not None
        stored = alert.title, alert.tags[-1], alert.link, alert.sequence_id, alert.status
        assert stored == tuple(options.values()), path


async def test_a_sequence_id_without_a_status_is_always_news(http: aiohttp.ClientSession, ops: Room) -> None:
    async def is_news(**headers: str) -> bool:
        await post(http, "/ops/door", data="open", headers=headers)
        (state,) = (state for state in (await ops.open_items(start)).alerts.values() if state.message.text == "open")
        return state.changed.id == state.message.id

    start = (await ops.open_items()).save(datetime.now(UTC))
    assert [await is_news(), await is_news()] == [True, True]
    await is_news(Status="firing")
    assert not await is_news(Status="firing")
    (await http.delete("/ops/door")).close()


async def test_long_alert_group_is_attached_whole(http: aiohttp.ClientSession, ops: Room, tmp_path: Path) -> None:
    alerts = [{"status": "firing", "annotations": {"summary": f"{'x' * 50} {number}"}} for number in range(2000)]
    _, event = await post(http, "/ops/alertmanager", json={"alerts": alerts})
    await ops.get_blob(event["attachment"]["id"], tmp_path / "text")
    assert (event["message"][:9], (tmp_path / "text").read_text().count("x" * 50)) == ("x" * 9, 2000)
    alerts[-1] = {"status": "firing", "annotations": {"summary": "z"}}
    await post(http, "/ops/alertmanager", json={"alerts": alerts})
    assert len({message.text for message in await ops.history(2)}) == 2


async def test_huge_alert_group_is_summarized(gateway: Gateway, app_bus: AppBus, ops: Room) -> None:
    labels = {"alertname": "Down", "severity": "critical"} | {f"label{n}": "x" * 40 for n in range(20)}
    alerts = [{"status": "firing", "labels": labels | {"host": str(number)}} for number in range(4500)]
    body = io.BytesIO(json.dumps({"alerts": alerts, "groupKey": "huge"}).encode())
    async with serve_gateway(app_bus, gateway.writer) as http:  # it has no rate limit
        _, event = await post(http, "/ops/alertmanager", data=body)
    assert (event["title"], event["priority"], "attachment" in event) == ("Down (4500 firing)", 5, False)
    assert (await ops.history(1))[0].text.startswith("count: 4500\nseverity=critical\n")


@pytest.mark.changes_bus
async def test_only_its_own_token_changes_a_series(http: aiohttp.ClientSession, app_bus: AppBus, ops: Room) -> None:
    async def open_alerts() -> list[tuple[str | None, str]]:
        states = (await ops.open_items(start)).alerts.values()
        return [(state.message.source, state.message.text) for state in states if state.is_open]

    start, other = (await ops.open_items()).save(datetime.now(UTC)), bearer(app_bus.add_token("other", "--write=ops"))
    before = await open_alerts()
    ways: list[tuple[str, str, dict[str, Any]]] = [
        ("PUT", "/ops/kuma-1/clear", {}),
        ("DELETE", "/ops/kuma-1", {}),
        ("POST", "/ops/kuma-1?status=Resolved&p=5", {}),
        ("POST", "/", {"json": {"topic": "ops", "sequence_id": "kuma-1", "status": "resolved"}}),
        ("POST", "/ops?template=uptime-kuma", {"json": {"heartbeat": {"status": 1}, "monitor": {"id": 1}}}),
        ("POST", "/ops/uptime-kuma", {"json": {"heartbeat": {"status": 1}, "monitor": {"id": 1}}}),
    ]
    await post(http, "/ops/progress?p=2", data="quiet")
    for method, path, options in ways:
        await post(http, "/ops/kuma-1", data="down")
        for headers, expected in ((other, [("writer", "down")]), ({}, [])):
            (await http.request(method, path, headers=headers, raise_for_status=True, **options)).close()
            assert await open_alerts() == before + expected, path
        (message,) = await ops.history(1)
        assert (message.headers["priority"], bool(message.text)) == ("2", True)
    key = {"Idempotency-Key": "status"}
    for status, expected_status in (("firing", 200), ("firing", 200), ("resolved", 422)):
        assert (await post(http, "/ops/job?p=2", data="x", headers=key | {"Status": status}))[0] == expected_status


@pytest.mark.changes_bus
async def test_the_stream_keeps_series_apart(http: aiohttp.ClientSession, app_bus: AppBus, ops: Room) -> None:
    phone = bearer(app_bus.add_token("subscriber", "--read=ops", "--write=ops"))

    async def notifications() -> list[str]:
        """Return what an ntfy app shows."""
        shown = {}
        async with http.get(f"/ops/json?poll=1&since={start}", headers=phone) as response:
            for event in map(json.loads, (await response.text()).splitlines()):
                shown[event.get("sequence_id", event["id"])] = event.get("message")
        keys[:] = shown
        return [text for text in shown.values() if text]

    keys: list[str] = []
    start = await ops.send("start")
    await post(http, "/ops/db", data="down")
    chat = await ops.send("chat")
    assert await notifications() == ["down", "chat"]
    for name in ("db", str(chat), *keys):
        (await http.delete(f"/ops/{name}", headers=phone, raise_for_status=True)).close()
        await ops.send("", headers={"sequence-id": name}, source="writer")
    assert await notifications() == ["down", "chat"]
    (await http.delete("/ops/db", raise_for_status=True)).close()
    await post(http, "/ops/own", data="own", headers=phone)
    assert (await notifications(), keys[-1]) == (["chat", "own"], "own")

    start = await ops.send("start")
    success = Alert("worked", sequence_id="job", status="resolved")
    await ops.send(Alert("failed", sequence_id="job", status="firing"))
    await ops.send(success, started_at=datetime.now(UTC) - timedelta(minutes=1))
    assert await notifications() == ["failed", "worked"]
    await ops.send(success)
    assert await notifications() == ["worked", "worked"]


async def test_an_unusable_part_is_named_and_the_rest_delivered(http: aiohttp.ClientSession, ops: Room) -> None:
    urgent = {"topic": "ops", "message": "x", "priority": 5}
    view = {"action": "view", "label": "Open", "url": None}
    cases: list[tuple[str, dict[str, Any], str]] = [
        ("/ops", {"data": "x", "headers": {"X-Priority": "5", "Priority": "1"}}, "x"),
        ("/ops?p=9&prio=loud", {"data": "x"}, "x\nignored priority: loud"),
        ("/ops?p=5&status=resolved", {"data": "x"}, "x\nignored status (no sequence id): resolved"),
        ("/ops/a?p=5&status=bad", {"data": "x"}, "x\nignored status: bad"),
        ("/ops?p=5", {"headers": {"Message": "=?nothing?B?eA==?="}}, "=?nothing?B?eA==?="),
        ("/ops?p=5&actions=" + "copy,A,1%3B" * 4, {"data": "x"}, "x\nignored action: A"),
        ("/ops?p=5&actions=copy,A,1,2", {"data": "x"}, "x\nignored action: A"),
        ("/", {"json": urgent | {"actions": [view]}}, "x\nignored action: Open"),
        ("/", {"json": urgent | {"tags": "a", "status": "bad"}}, "x\nignored tags: a\nstatus: bad"),
        ("/", {"json": urgent | {"icon": "é" * 9000}}, f"x\nignored icon (too long): {'é' * 199}…"),
        ("/", {"data": b'{"topic": "ops", "message": "\xe9", "priority": 5}'}, "é"),
        ("/ops", {"json": urgent}, "x"),
        ("/ops", {"json": urgent | {"email": "a@a.example"}}, "x\nignored email: a@a.example"),
        ("/ops?p=5", {"data": '{"topic": "private"}'}, '{"topic": "private"}'),
    ]
    for path, options, text in cases:
        status, _ = await post(http, path, **options)
        (message,) = await ops.history(1)
        assert (status, message.text, message.headers.get("priority")) == (200, text, "5"), path


async def test_refusals_are_counted_and_logged(
    app_bus: AppBus, gateway: Gateway, caplog: pytest.LogCaptureFixture
) -> None:
    async with serve_gateway(app_bus, gateway.writer) as http:
        for _ in range(20):
            await post(http, "/ops", headers=bearer("tk_wrong") | {"X-Forwarded-For": "192.0.2.7"})
        await post(http, f"/{gateway.reader}/b/c%0Dforged")
        await post(http, "/ops", headers=bearer("admin"))
        assert "POST /v1/ask/ROOM" in await (await http.get("/v1/ask/ops")).text()
        assert (await http.post("/v1/ask/ops?from=ada&wait=1", data="Deploy?")).status == 409
        metrics = await (await http.get("/metrics")).text()
    counts = re.findall(r'refused_requests_total{token="(\w+)"} (\d+)', metrics)
    assert counts == [("valid", "1"), ("unknown", "20"), ("none", "1")]
    assert caplog.text.count("from 127.0.0.1 (token: unknown) with 401: missing or unknown token") == 5
    assert caplog.text.count("; room 'ops'; forwarded for '192.0.2.7'") == 5
    assert "(token: 'writer') with 404: POST /[a token, not shown]/b/c\\rforged" in caplog.text
    assert "tk_" not in caplog.text


@pytest.mark.changes_bus
async def test_gotify(gateway: Gateway, app_bus: AppBus, ops: Room) -> None:
    form = aiohttp.FormData({"title": "Backup", "message": "failed", "priority": "9"}, default_to_multipart=True)
    fields = {"title": "Backup", "message": "failed", "priority": 9}
    async with aiohttp.ClientSession(gateway.url, headers={"X-Gotify-Key": gateway.writer}) as http:
        for options in ({"data": form}, {"data": fields}, {"json": fields}):
            status, body = await post(http, "/message", **options)
            (message,) = await ops.history(1)
            assert (status, body["id"] // 10_000) == (200, message.position.sequence)
            assert (message.text, message.headers) == ("failed", {"title": "Backup", "priority": "4"})
        both = {"X-Gotify-Key": app_bus.add_token("both", "--write", "ops", "--write", "private")}
        status, body = await post(http, "/message", json=fields, headers=both)
        assert (status, body["errorCode"], "add /ROOM" in body["errorDescription"]) == (400, 400, True)
        assert (await post(http, "/ops/message", json=fields, headers=both))[0] == 200
        assert (await post(http, "/private/message", json=fields))[0] == 403


async def test_rate_limits_spare_other_tokens(app_bus: AppBus, gateway: Gateway) -> None:
    with run_gateway(app_bus.app, "--rate", "0.2") as url:
        async with aiohttp.ClientSession(url) as http:

            async def get(token: str) -> tuple[int, bool]:
                async with http.get("/v1/account", headers=bearer(token)) as response:
                    return response.status, "Retry-After" in response.headers

            assert {await get(gateway.writer) for _ in range(10)} == {(200, False), (429, True)}
            assert {await get("tk_wrong") for _ in range(50)} == {(401, False), (429, True)}
            assert await get(gateway.reader) == (200, False)


async def test_rejected_requests_say_why_and_store_nothing(
    http: aiohttp.ClientSession, gateway: Gateway, app_bus: AppBus, ops: Room
) -> None:
    before = await ops.history(1), await ops.blobs()
    gzipped = {"Content-Encoding": "gzip"}
    cases: list[tuple[str, bytes, dict[str, str], int, str]] = [
        ("/ops?delay=1h", b"\xff", {}, 400, "delay"),
        ("/ops?delay=1h", b"x", {}, 400, "systemd-run"),
        ("/ops?cache=no", b"x", {}, 400, "cache"),
        ("/ops?filename=..", b"x", {}, 400, "name"),
        ("/ops", b"x", {"Content-Type": "multipart/form-data"}, 415, "curl -T"),
        ("/ops", bytes(600_000), {}, 413, "--max-upload"),
        ("/ops", gzip.compress(bytes(5_000_000)), gzipped, 415, "unencoded"),
        ("/ops/slack", b'{"blocks":[' + b"1," * 500_000 + b"1]}", {}, 413, "100000 values"),
        ("/ops/slack", b'{"text":' * 99 + b"1" + b"}" * 99, {}, 400, "nested"),
        ("/ops/slack", b"payload=" + b"%" * 500_000, {}, 413, "escapes"),
        ("/ops?template=nagios", b"{}", {}, 400, "grafana"),
        ("/ops?template=grafana", b"{}", {}, 400, "no alerts"),
        ("/ops?tpl=1&m={{range .a}}", b"{}", {}, 400, "only fields"),
        ("/ops?up=1", b"x", {}, 400, "distributor"),
        ("/", b"disk full", {}, 400, "JSON"),
        ("/", b'{"message": "x"}', {}, 400, "topic"),
        ("/", b'{"topic": "private", "message": "x"}', {}, 403, "no write access"),
        ("/ops/slack", b"{}", {}, 400, "no text"),
        ("/ops/slack", b'{"text":' * 5000, {}, 400, "JSON"),
        ("/ops/alertmanager", b"[" * 200_000, {}, 413, "more labels"),
        ("/ops/1/clear", b"", {}, 404, "sequence id"),
        ("/v1/ask/ops/a/b", b"", {}, 404, "POST /v1/ask/ROOM"),
        ("/v1/users", b"{}", {}, 404, "unibus gateway token"),
    ]
    valid = b'{"topic": "ops", "message": "x", "text": "x", "alerts": [{"status": "firing"}]}'
    for path in ("/", "/ops", "/ops/slack", "/ops/alertmanager"):
        cases.append((path, valid, bearer(gateway.reader), 403, "no write access"))
        for authorization in ("", "Bearer", "Bearer tk_0", "Basic é"):
            cases.append((path, valid, {"Authorization": authorization}, 401, "token"))
    async with app_bus.room("private") as private:
        for path in ("/private", f"/{private.id}", "/private/slack", "/private/alertmanager", "/missing"):
            cases.append((path, valid, {}, 403, "no write access"))
        for path, data, headers, expected, reason in cases:
            status, body = await post(http, path, data=data, headers=headers)
            assert (status, reason in body["error"]) == (expected, True), (path, headers, body)
            assert (set(body), body["http"], body["code"] // 100) == ({"code", "http", "error"}, status, status)
        assert await private.history() == []
    assert (await ops.history(1), await ops.blobs()) == before


async def test_advised_commands_do_what_the_gateway_cannot(
    http: aiohttp.ClientSession, gateway: Gateway, app_bus: AppBus, ops: Room
) -> None:
    async def run_advice(method: str, path: str, command: str, **placeholders: str) -> str:
        async with http.request(
            method, path, headers=bearer(gateway.reader if method == "GET" else gateway.writer)
        ) as response:
            error = (await response.json())["error"]
        return await asyncio.to_thread(follow, app_bus.app, error, command, **placeholders)

    blob = await ops.put_blob(io.BytesIO(bytes(600_000)), "too large")
    await run_advice("GET", f"/file/ops/{blob.id}", "blob get")
    assert (app_bus.app.home / "too large").read_bytes() == bytes(600_000)
    assert await run_advice("POST", "/ops?cache=no&m=hello", "signal", ROOM="ops", TEXT="hello") == "signal sent\n"
    assert "revoke" in await run_advice("POST", "/v1/users", "gateway token")


async def test_stream_requires_read_access(http: aiohttp.ClientSession, gateway: Gateway) -> None:
    for path, token, status in [
        ("/ops/sse", "", 401),
        ("/ops/sse", gateway.writer, 403),
        ("/private/sse", gateway.reader, 403),
        ("/ops/sse?since=soon", gateway.reader, 400),
    ]:
        async with http.get(path, headers=bearer(token)) as response:
            assert response.status == status


async def test_stream_resumes_and_cannot_be_forged(http: aiohttp.ClientSession, gateway: Gateway, ops: Room) -> None:
    await ops.send("earlier")
    async with http.get("/ops/sse", headers=bearer(gateway.reader)) as response:
        await ops.send("x\n\ndata: {}", headers={"handle": "root", "priority": "²", "title": "t"})
        assert (await read_event(response))["event"] == "open"
        event = await read_event(response)
    assert (event["message"], event["handle"], event["title"]) == ("x\n\ndata: {}", "ada", "t")
    await ops.send(b"\xff")
    async with http.get(
        "/ops/sse?since=all", headers=bearer(gateway.reader) | {"Last-Event-ID": event["id"]}
    ) as response:
        await read_event(response)
        event = await read_event(response)
    assert (event["message"], event["encoding"]) == ("/w==", "base64")


async def test_revocation_ends_requests_in_flight(http: aiohttp.ClientSession, app_bus: AppBus, ops: Room) -> None:
    token = app_bus.add_token("leaked", "--read", "ops", "--write", "ops")
    (file,) = app_bus.app.home.rglob("*.gateway-tokens")
    assert token not in file.read_text() + app_bus.app.run_ok("gateway", "token", "list")
    assert "exists" in app_bus.app.run_error("gateway", "token", "add", "leaked", "--write", "ops")

    async def slow_body() -> AsyncIterator[bytes]:
        yield b"too "
        app_bus.app.run_ok("gateway", "token", "revoke", "leaked")
        yield b"late"

    async with http.get("/ops/sse", headers=bearer(token)) as response:
        await read_event(response)
        assert (await post(http, "/ops", data=slow_body(), headers=bearer(token), expect100=True))[0] == 401
        await ops.send("secret")
        assert await read_event(response) == {
            "error": "forbidden",
            "message": "the token was revoked: ask the gateway's operator for a new one",
        }
        assert await read_event(response) is None


@pytest.mark.changes_bus
async def test_token_stays_with_its_room(http: aiohttp.ClientSession, app_bus: AppBus) -> None:
    async with connect(app_bus.url, app_bus.ada) as client:
        await client.admin.add_user("eve", identity("eve").card(), "admin")
    async with connect(app_bus.url, app_bus.ada) as client, connect(app_bus.url, identity("eve")) as eve:
        original = await client.create_room("builds")
        await original.add("app")
        headers = bearer(app_bus.add_token("builds", "--write", "builds"))
        impostor = await eve.create_room("builds")
        await impostor.add("app")
        assert (await post(http, "/builds", data="first", headers=headers))[0] == 200
        await original.remove("app")
        assert (await post(http, "/builds", data="second", headers=headers))[0] in {403, 404}
        assert ([m.text for m in await original.history()], await impostor.history()) == (["first"], [])


async def test_https_and_shutdown_with_an_open_stream(app_bus: AppBus, gateway: Gateway, tmp_path: Path) -> None:
    authority = LocalCA(tmp_path)
    certificate, key = authority.server()
    tls = ssl.create_default_context(cafile=authority.ca)
    async with aiohttp.ClientSession(headers=bearer(gateway.reader)) as http:
        with run_gateway(app_bus.app, "--tls-cert", str(certificate), "--tls-key", str(key)) as url:
            assert url.startswith("https://")
            response = await http.get(f"{url}/ops/sse", ssl=tls)
            assert (await read_event(response))["event"] == "open"
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()


async def test_outage_is_a_503_at_startup_and_later(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", process=True) as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        headers = bearer(bus.add_token("all", "--read", "ops", "--write", "ops"))
        await node.stop()
        with run_gateway(bus.app, "--timeout", "1.5") as url:
            async with aiohttp.ClientSession(url, headers=headers) as http:
                assert (await post(http, "/ops", data="before"))[0] == 503
                await node.start()
                while (status := (await post(http, "/ops", data="stored"))[0]) != 200:
                    assert status == 503  # the timeout is short for a busy machine
                await node.stop()
                assert (await post(http, "/ops", data="after"))[0] == 503
                async with http.get("/ops/sse") as response:
                    assert response.status == 503

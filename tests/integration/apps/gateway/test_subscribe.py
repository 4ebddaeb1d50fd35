"""ntfy's subscribe API, including the requests of its Android app."""

import asyncio
import io
import json
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.bus import run_bus
from tests.support.gateway import AppBus, populate, run_gateway, serve_gateway
from unibus import Room, connect
from unibus.apps.gateway.routes import subscribe
from unibus.crypto.identity import IdentityKeys


@pytest.fixture(scope="module")
def gateway(app_bus: AppBus) -> Iterator[str]:
    with run_gateway(app_bus.app, "--timeout", "60") as url:
        yield url


@pytest.fixture
async def rooms(app_bus: AppBus, request: pytest.FixtureRequest) -> AsyncIterator[list[Room]]:
    async with connect(app_bus.url, app_bus.ada) as client:
        rooms = [await client.create_room(f"{letter}-{request.node.name[:30]}") for letter in "ab"]
        for room in rooms:
            await room.add("app")
        yield rooms


@pytest.fixture
async def phone(app_bus: AppBus, gateway: str, rooms: list[Room]) -> AsyncIterator[aiohttp.ClientSession]:
    token = app_bus.add_token(rooms[0].name, *(f"--read={room.name}" for room in rooms))
    headers = {"Authorization": aiohttp.encode_basic_auth("phone", token)}
    async with aiohttp.ClientSession(gateway, headers=headers) as session:
        yield session


async def poll(phone: aiohttp.ClientSession, topics: str, query: str = "") -> list[Any]:
    async with phone.get(f"/{topics}/json?poll=1&{query}", raise_for_status=True) as response:
        return [json.loads(line) for line in (await response.text()).splitlines()]


async def poll_texts(phone: aiohttp.ClientSession, topics: str, query: str = "") -> list[str]:
    return [event["message"] for event in await poll(phone, topics, query)]


@pytest.mark.changes_bus
async def test_message_from_a_revoked_device_is_marked(
    app_bus: AppBus, phone: aiohttp.ClientSession, rooms: list[Room]
) -> None:
    room, stolen = rooms[0], IdentityKeys.from_secret(b"stolen".ljust(32))
    async with connect(app_bus.url, app_bus.ada) as ada:
        await ada.devices.add("stolen", stolen)
        async with connect(app_bus.url, stolen) as thief:
            await (await thief.room(room.name)).send("forged")
        await ada.devices.revoke("stolen")
        await (await ada.room(room.name)).send("genuine")
    events = await poll(phone, room.name)
    assert [(event["message"], event.get("revoked")) for event in events] == [("forged", True), ("genuine", None)]


@pytest.mark.changes_bus
async def test_android_app(phone: aiohttp.ClientSession, rooms: list[Room]) -> None:
    a, b = rooms
    for topic, headers, status in [(a.name, {"Authorization": ""}, 401), ("ops", {}, 403), (a.name, {}, 200)]:
        async with phone.get(f"/{topic}/auth", headers=headers) as response:
            assert response.status == status
    blob = await a.put_blob(io.BytesIO(b"<script>"), "größe.html")
    await a.send("report", attachment=blob)
    (first,) = await poll(phone, a.name, "since=all")
    async with phone.get(first["attachment"]["url"]) as response:
        assert (await response.read(), response.headers["Content-Security-Policy"]) == (b"<script>", "sandbox")
    async with phone.get(first["attachment"]["url"], headers={"Authorization": ""}) as response:
        assert response.status == 401

    await b.send("missed")
    async with (
        phone.get(f"/{a.name},{b.name}/json?since=none") as lines,
        phone.ws_connect(f"/{a.name},{b.name}/ws?since={first['id']}", autoping=False) as socket,
    ):
        await a.send("live")
        streamed = [json.loads(await lines.content.readline()) for _ in range(2)]
        received = [await socket.receive_json() for _ in range(3)]
        await socket.ping()
        assert (await socket.receive()).type is aiohttp.WSMsgType.PONG
    assert [event["event"] for event in streamed] == ["open", "message"]
    assert [(event["topic"], event["message"]) for event in received[1:]] == [(b.name, "missed"), (a.name, "live")]
    assert streamed[1] == received[2]


@pytest.mark.changes_bus
async def test_topics_are_merged_in_order(phone: aiohttp.ClientSession, rooms: list[Room]) -> None:
    """A client resumes all topics from its last id, so an overtaken message would be lost."""
    topics = ",".join(room.name for room in rooms)

    async def send(room: Room) -> list[str]:
        return [str(await room.send("x")) for _ in range(20)]

    backlog = await asyncio.gather(*map(send, rooms))
    async with phone.get(f"/{topics}/json?since=all") as response:
        live = await asyncio.gather(*map(send, rooms))
        ids = [json.loads(await response.content.readline())["id"] for _ in range(81)][1:]
    assert ids == sorted((name for names in (*backlog, *live) for name in names), key=float)
    assert [event["id"] for event in await poll(phone, topics, f"since={ids[30]}")] == ids[31:]


@pytest.mark.changes_bus
async def test_since_and_filters(phone: aiohttp.ClientSession, rooms: list[Room]) -> None:
    room, numbers = rooms[0], [str(number) for number in range(120)]
    await asyncio.gather(*map(room.send, numbers))
    alert = await room.send("alert", headers={"title": "Disk", "priority": "4", "tags": "a,b", "click": "http://["})
    everything = [*numbers, "alert"]
    for query, expected in {
        "": everything,
        "since=hwQ2YpKdmg7x": everything,
        "since=1h30m": everything,
        f"since={int(time.time()) - 3600}": everything,
        f"since={int(time.time()) + 3600}": [],
        "since=latest": ["alert"],
        "since=999999.0": [],
        f"id={alert}": ["alert"],
        "p=high,urgent&tags=b&title=Disk": ["alert"],
        "tags=a,c": [],
        "priority=3&message=119": ["119"],
    }.items():
        assert await poll_texts(phone, room.name, query) == expected, query
    assert "click" not in (await poll(phone, room.name))[-1]
    async with phone.get(f"/{room.name}/raw", headers={"X-Poll": "1", "X-Since": "latest"}) as response:
        assert await response.text() == "alert\n"


@pytest.mark.changes_bus
async def test_long_message_links_to_its_text(phone: aiohttp.ClientSession, rooms: list[Room]) -> None:
    await rooms[0].send("é" * 100_000)
    (event,) = await poll(phone, rooms[0].name)
    assert len(json.dumps(event)) < 2**16
    async with phone.get(event["message"].split()[-1]) as response:
        assert await response.text() == "é" * 100_000


async def test_keepalives_until_revocation(app_bus: AppBus, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subscribe, "KEEPALIVE_INTERVAL", 0.05)
    async with (
        serve_gateway(app_bus, app_bus.add_token("idle", "--read", "ops")) as http,
        http.ws_connect("/ops/ws") as socket,
    ):
        assert [(await socket.receive_json())["event"] for _ in range(3)] == ["open", "keepalive", "keepalive"]
        app_bus.app.run_ok("gateway", "token", "revoke", "idle")
        assert {message.json()["event"] async for message in socket} <= {"keepalive"}
        assert socket.close_code == aiohttp.WSCloseCode.POLICY_VIOLATION


@pytest.mark.changes_bus
async def test_open_subscriptions_are_limited(phone: aiohttp.ClientSession, rooms: list[Room]) -> None:
    path = f"/{rooms[0].name},{rooms[1].name}/json"
    responses = await asyncio.gather(*(phone.get(path) for _ in range(35)))
    assert {response.status for response in responses} == {200, 429}
    for response in responses:
        response.close()


async def test_subscribers_get_alerts_after_a_disk_snapshot(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    async with run_bus(data_dir, process=True) as node, aiohttp.ClientSession() as session:
        restored = await populate(node.url, data_dir, tmp_path)
        token = restored.add_token("reader", "--read", "ops", "--read", "private")
        await node.kill()
        shutil.copytree(data_dir, tmp_path / "snapshot")
        await node.start()
        with run_gateway(restored.app) as url:
            async with restored.room() as room, session.get(f"{url}/ops,private/raw?token={token}") as stream:
                assert await stream.content.readline() == b"\n"
                await room.send("lost")
                assert await stream.content.readline() == b"lost\n"
                await node.kill()
                shutil.rmtree(data_dir)
                shutil.copytree(tmp_path / "snapshot", data_dir)
                await node.start()
                await room.send("restored")
                assert await stream.content.readline() == b"restored\n"

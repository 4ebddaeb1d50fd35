"""Only an admin learns who is connected and what each room stores."""

import asyncio
import io
import json
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.clients import nats_url, wait_for_connections
from tests.support.internals import context_of
from unibus.client._config.identity_file import save_identity
from unibus.crypto.encoding import b64u
from unibus.errors import ForbiddenError, UnknownUserError
from unibus.model.api.usage import ConnectionList
from unibus.server.broker.room_meter import STORED_OVERHEAD
from unibus.server.services import usage
from unibus.server.services.interfaces import MessageUsage


async def test_rooms_are_listed_largest_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_bus(tmp_path, users=["ada", "bob"]) as bus:
        async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob:
            assert await ada.admin.room_usage() == []
            logs, chat, camera, _ = [await bob.create_room(name) for name in ("logs", "chat", "camera", "empty")]
            await logs.send(bytes(100_000))
            await logs.send("a small last message must not hide the room")
            await logs.set_retention(max_age=3600, max_bytes=2**20)
            for _number in range(10):
                await chat.send("hello")
            await camera.put_blob(io.BytesIO(bytes(200_000)), "photo")

            rooms = await ada.admin.room_usage()
            assert [(room.name, room.frames) for room in rooms] == [
                ("camera", 0),
                ("logs", 2),
                ("chat", 10),
                ("empty", 0),
            ]
            assert [room.last_message_at is not None for room in rooms] == [False, True, True, False]
            assert 200_000 < rooms[0].blob_bytes < 300_000
            assert (rooms[1].id, rooms[1].retention) == (logs.id, logs.retention)
            stored = (await bus.node.broker.messages.state()).bytes
            sizes = [room.estimated_message_bytes + room.frames * STORED_OVERHEAD for room in rooms]
            assert sum(sizes) == pytest.approx(stored, rel=0.01)

            monkeypatch.setattr(usage, "PAGE_SECONDS", 0)
            assert await ada.admin.room_usage() == rooms
        await bus.stop()
        await bus.start()
        async with bus.connect_as("ada") as ada:
            assert rooms[2] in await ada.admin.room_usage()


async def test_members_removed_members_and_strangers_learn_nothing(tmp_path: Path) -> None:
    async with (
        run_bus(tmp_path, users=["ada", "mallory"]) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("mallory") as mallory,
        aiohttp.ClientSession(bus.url) as http,
    ):

        async def assert_refused(error: type[Exception]) -> None:
            for call in (mallory.admin.connections, mallory.admin.room_usage):
                with pytest.raises(error):
                    await call()

        room = await ada.create_room("takeover")
        await room.add("mallory")
        await nats_url(mallory)
        (connection,) = await wait_for_connections(ada, "mallory", 1)
        assert (connection.user_id, connection.device_id) == (mallory.user_id, mallory.devices.current.id)
        await ada.admin.room_usage()
        async with http.get("/metrics") as response:
            metrics = await response.text()
        assert [name for name in ("mallory", mallory.user_id, room.name, room.id) if name in metrics] == []

        await assert_refused(ForbiddenError)
        await room.remove("mallory")
        await assert_refused(ForbiddenError)
        await ada.admin.revoke_user("mallory")
        await assert_refused(UnknownUserError)
        await wait_for_connections(ada, "mallory", 0)

        async with context_of(ada).api.signing_with(identity("stranger").signing) as stranger:
            for path in ("/v1/usage/connections", "/v1/usage/rooms"):
                with pytest.raises(UnknownUserError):
                    await stranger.call(ConnectionList, "GET", URL(path))
                async with http.get(path) as response:
                    assert response.status == 401


async def test_only_a_current_admin_causes_reads_or_gets_a_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with (
        run_bus(tmp_path, users=["ada", "bob"]) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("bob") as bob,
    ):
        measure_room = bus.node.broker.messages.measure_room
        measured = []

        async def demote_and_measure(room: str) -> MessageUsage:
            measured.append(room)
            await ada.admin.set_role("bob", "member")
            return await measure_room(room)

        monkeypatch.setattr(bus.node.broker.messages, "measure_room", demote_and_measure)
        room = await ada.create_room("ops")
        await ada.admin.set_role("bob", "admin")
        for _ in range(3):
            with pytest.raises(ForbiddenError):
                await bob.admin.room_usage()
        assert measured == [room.id]


async def test_command_fails_for_a_node_that_does_not_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        lister = bus.node.broker.supervisor.running().connection_lister
        monkeypatch.setattr(bus.node.broker, "list_connections", lambda _nodes: lister.collect(["older"]))
        await nats_url(ada)
        cli = CliUser(tmp_path / "ada", bus.url)
        save_identity(identity("ada"), cli.identity)
        result = await asyncio.to_thread(cli.run, "user", "connections")
    assert (result.status, len(result.out.splitlines())) == (1, 2)
    assert "node older did not answer: start or upgrade" in result.err


async def test_websocket_client_has_its_own_address(tmp_path: Path) -> None:
    connector = aiohttp.TCPConnector(local_addr=("127.0.0.7", 0))
    async with (
        aiohttp.ClientSession(connector=connector) as http,
        run_bus(tmp_path, users=["ada"]) as bus,
        bus.connect_as("ada") as ada,
        http.ws_connect(f"{bus.url}/v1/nats") as socket,
    ):
        greeting = json.loads((await socket.receive_bytes()).removeprefix(b"INFO "))
        login = identity("ada").nats_login(ada.id, ada.user_id)
        signature = b64u(login.key.sign(greeting["nonce"].encode()))
        options = {"nkey": login.key.public, "sig": signature, "auth_token": login.token()}
        await socket.send_str(f"CONNECT {json.dumps(options)}\r\n")
        (connection,) = await wait_for_connections(ada, "ada", 1)
    assert connection.address == "127.0.0.7"

"""A member cannot pull anyone into a room, or capture a room's name."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.proxies import Proxy, StreamPair
from unibus import Bot, Message, Profile
from unibus._errors import LogInvalidError
from unibus._util.tasks import cancel_tasks, wait_first
from unibus.client._config.identity_file import save_identity, state_path
from unibus.client._state.trust_store import TrustStore
from unibus.errors import ConstraintError, InvalidInputError, LimitReachedError, NotFoundError


async def test_name_resolves_only_after_accepting(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "mallory")
    async with endpoint.connect_as("mallory") as mallory, endpoint.connect_as("bob") as bob:
        room = await mallory.create_room("deploy & ñ+")
        await room.add("bob")
        await room.rotate()
        await room.send("welcome")
        assert await bob.rooms() == []
        for reference in (room.name, room.id):
            with pytest.raises(NotFoundError, match="mallory invited you"):
                await bob.room(reference)
        await bob.accept(room.name)
        assert await bob.invitations() == []
    async with endpoint.connect_as("bob") as fresh:
        assert [message.text for message in await (await fresh.room(room.name)).history(5)] == ["welcome"]


LOOKALIKES = ["billing", "biIling", "BILLING", "billing\u2800", "\uff20ada"]


@pytest.mark.parametrize("name", ["b\u0456lling", *LOOKALIKES])
async def test_lookalike_cannot_be_accepted(endpoint: BusEndpoint, name: str) -> None:
    await endpoint.bootstrap("bob", "mallory")
    async with (
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("mallory") as mallory,
        endpoint.connect_as("bob") as bob,
    ):
        real = await ada.create_room("billing")
        await real.add("bob")
        await (await mallory.create_room(name)).add("bob")
        assert (await bob.room("billing")).id == real.id
        with pytest.raises(InvalidInputError, match="cannot accept"):
            await bob.accept(name)
        await bob.decline(name)
        assert await bob.invitations() == []


@pytest.mark.system
async def test_invitations_are_bounded_and_void_after_revocation(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "mallory")
    async with endpoint.connect_as("mallory") as mallory:
        rooms = [await mallory.create_room(f"room {number}") for number in range(33)]
        for room in rooms[:32]:
            await room.add("bob")
        with pytest.raises(LimitReachedError, match="32 unanswered"):
            await rooms[32].add("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        assert len(await bob.invitations()) == 32
        await ada.admin.revoke_user("mallory")
        assert await bob.invitations() == []
        with pytest.raises(NotFoundError):
            await bob.accept(rooms[0].id)


async def test_direct_room_has_only_its_two_members(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("cyd") as cyd, endpoint.connect_as("bob") as bob:
        room = await cyd.direct("bob")
        assert (room.name, room.invited) == ("@bob", {"bob": "owner"})
        with pytest.raises(ConstraintError, match="members and roles are fixed"):
            await room.add("ada", "owner")
        assert (await bob.direct("cyd")).id == (await bob.room("@cyd")).id == room.id


@asynccontextmanager
async def run_bot(url: str, home: Path, rooms: list[str] | None = None) -> AsyncIterator[asyncio.Queue[str]]:
    """Run bob as a bot, and yield the texts that it handles."""
    bot, handled, ready = Bot(rooms=rooms), asyncio.Queue[str](), asyncio.Event()

    @bot.on_message
    async def record(message: Message) -> None:
        handled.put_nowait(message.text)

    @bot.command("restart", allow=["role:owner"])
    async def restart(message: Message, _text: str) -> None:
        handled.put_nowait(message.text)

    task = asyncio.create_task(bot.serve(Profile("bob", url, home / "bob.nk"), on_ready=ready.set))
    try:
        async with asyncio.timeout(TIMEOUT):
            await ready.wait()
            yield handled
    finally:
        await cancel_tasks(task)


@pytest.mark.system
async def test_bot_neither_serves_nor_fetches_invitations(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap("bob", "mallory")
    save_identity(identity("bob"), tmp_path / "bob.nk")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("mallory") as mallory:
        ops = await ada.create_room("ops")
        await ops.add("bob")
        traps = [await mallory.create_room(f"trap {number}") for number in range(31)]

        async def check_only_ops_is_served(handled: asyncio.Queue[str], text: str) -> None:
            await ops.send(text)
            while (received := await handled.get()) != text:
                assert received != "/deploy"
            assert TrustStore(state_path(tmp_path / "bob.nk")).heads.keys() == {"directory", f"room/{ops.id}"}

        async with run_bot(endpoint.url, tmp_path) as handled:
            traps.append(await mallory.direct("bob"))
            for trap in traps[:-1]:
                await trap.add("bob", "owner")
            for trap in traps[-2:]:
                await trap.send("/deploy")
            await check_only_ops_is_served(handled, "while running")
        async with run_bot(endpoint.url, tmp_path) as handled:
            await check_only_ops_is_served(handled, "after a restart")
        await ada.admin.revoke_user("mallory")
        async with run_bot(endpoint.url, tmp_path) as handled:
            await check_only_ops_is_served(handled, "after the revocation")


async def test_direct_room_does_not_grant_an_owners_commands(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap("bob", "mallory")
    save_identity(identity("bob"), tmp_path / "bob.nk")
    async with endpoint.connect_as("bob") as bob, endpoint.connect_as("mallory") as mallory:
        await bob.direct("mallory")  # as a bot does to answer in private
        room = await mallory.direct("bob")
        async with run_bot(endpoint.url, tmp_path) as handled:
            await room.send("/restart")
            await room.send("hello")
            assert await handled.get() == "hello"


class CorruptingProxy(Proxy):
    """Damages the first record in each response about `room`."""

    room: str | None = None

    async def relay(self, client: StreamPair, node: StreamPair) -> None:
        request = b""

        async def forward() -> None:
            nonlocal request
            while request := await client[0].read(1 << 16):
                node[1].write(request)

        async def corrupt() -> None:
            while data := await node[0].read(1 << 16):
                if f"/v1/rooms/{self.room}/records".encode() in request:
                    data = data.replace(b'"records":["e', b'"records":["f')
                client[1].write(data)

        await wait_first(forward(), corrupt())


@pytest.mark.parametrize("names", [None, ["ops", "broken"]])
async def test_invalid_log_stops_only_its_own_room(
    endpoint: BusEndpoint, tmp_path: Path, names: list[str] | None
) -> None:
    await endpoint.bootstrap("bob")
    save_identity(identity("bob"), tmp_path / "bob.nk")
    async with endpoint.connect_as("ada") as ada, CorruptingProxy(URL(endpoint.url).port or 0) as proxy:
        broken = await ada.create_room("broken")
        await broken.add("bob")
        proxy.room = broken.id
        with pytest.raises(LogInvalidError):  # it is the only room
            await asyncio.wait_for(Bot(rooms=names).serve(Profile("bob", proxy.url, tmp_path / "bob.nk")), TIMEOUT)
        ops = await ada.create_room("ops")
        await ops.add("bob")
        async with run_bot(proxy.url, tmp_path, names) as handled:
            await broken.send("late")
            await ops.send("on time")
            assert await handled.get() == "on time"
            proxy.room = None
            assert await handled.get() == "late"

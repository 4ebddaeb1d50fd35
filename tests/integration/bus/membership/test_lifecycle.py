"""The core flow: create a bus, exchange encrypted messages and remove a member, with no secrets on the server."""

import asyncio

import nats.errors
import pytest
from nats.aio.client import Client

from tests.support.builders import identity, user
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, state_of
from unibus.errors import NotFoundError, UnknownUserError
from unibus.model import subjects
from unibus.model.records import room_log
from unibus.server.daemon.node import Node


async def test_messaging_and_removal(node: RunningBus) -> None:
    await node.launch()
    await node.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(TIMEOUT),
        node.connect_as("ada") as ada,
        node.connect_as("bob") as bob,
        node.connect_as("cyd") as cyd,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd")
        assert room.members == {"ada": "owner", "bob": "member", "cyd": "member"}
        bob_room, cyd_room = await bob.room("ops"), await cyd.room("ops")
        async with tail(room) as ada_reader, tail(bob_room) as bob_reader, tail(cyd_room) as cyd_reader:
            await room.send("hello from ada")
            await bob_room.send("hi from bob")
            texts = ["hello from ada", "hi from bob"]
            for reader in (ada_reader, bob_reader, cyd_reader):
                assert await reader.wait_for(2) == texts
            assert [message.handle for message in ada_reader.messages] == ["ada", "bob"]

            connection = await context_of(cyd).connections.acquire(room.id)
            await room.remove("cyd")
            assert connection.closed.is_set() or await asyncio.wait_for(connection.closed.wait(), 5)
            assert isinstance(await cyd_reader.wait_error(), NotFoundError)
            await room.send("without cyd")
            assert await bob_reader.wait_for(3) == [*texts, "without cyd"]
            assert cyd_reader.texts == texts
            with pytest.raises(NotFoundError):
                await cyd_room.send("let me in")
            with pytest.raises(NotFoundError):
                await cyd.room("ops")
            async with tail(cyd_room) as new_reader:
                assert isinstance(await new_reader.wait_error(), NotFoundError)
        assert ada_reader.rejected == bob_reader.rejected == []
    on_disk = node.bytes_on_disk()
    for secret in ("hello from ada", "hi from bob", "without cyd", identity("ada").seed, identity("cyd").seed):
        assert secret.encode() not in on_disk
    assert room.id.encode() in on_disk  # control: the search finds non-secret values


async def test_room_keys_reach_neither_the_disk_nor_removed_members(
    server: Node,
    endpoint: BusEndpoint,
) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops", "since-join")
        for name in ("bob", "cyd"):
            await room.add(name)
        await room.remove("cyd")
        await room.rotate()
        keys = {epoch: await context_of(ada).keyring.get_key(state_of(room), epoch) for epoch in state_of(room).epochs}
        users = {name: user(name) for name in ("bob", "cyd")}
        log = room_log(room.id)
        sealed = {name: await server.state.store.attachments(log, user, 0, 100) for name, user in users.items()}
    assert [entry.position for entry in sealed["bob"]] == [2, 3, 4, 5]
    assert [entry.position for entry in sealed["cyd"]] == [3]
    on_disk = endpoint.bytes_on_disk()
    assert len(keys) == 5
    assert not any(key in on_disk for key in keys.values())


async def test_removed_member_cannot_bypass_the_client(server: Node, endpoint: BusEndpoint) -> None:
    """The attacker uses NATS and HTTP directly, with their own credentials."""
    await endpoint.bootstrap("bob", "cyd")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("cyd") as cyd:
        room = await ada.create_room("ops")
        await room.add("cyd")
        await room.remove("cyd")
        await room.send("without cyd")
        await room.rotate()
        log = room_log(room.id)
        page = await context_of(cyd).api.get_records(log, 0)
        assert (len(page.records), page.head.sequence) == (3, 3), "the log ends for cyd with the removal"
        with pytest.raises(NotFoundError):
            await context_of(cyd).api.get_keys(log, 0, 1)
        login = identity("cyd").nats_login(cyd.id, user("cyd"))
        errors: asyncio.Queue[str] = asyncio.Queue()

        async def on_error(error: Exception) -> None:
            errors.put_nowait(str(error).lower())

        client = Client()
        await client.connect(
            f"nats://127.0.0.1:{server.broker.client_port}",
            nkeys_seed_str=login.seed,
            token=login.token([room.id]),
            inbox_prefix=subjects.inbox_prefix(login.user).encode(),
            error_cb=on_error,
            allow_reconnect=False,
        )
        try:
            request = b'{"room":"%s","token":"%s","after":0}' % (room.id.encode(), b"t" * 22)
            response = await client.request(subjects.control(login.user, "deliver"), request, timeout=5)
            assert b"not-found" in response.data
            for subject in (subjects.room_messages(room.id), subjects.delivery(user("ada"), ">"), ">"):
                await client.subscribe(subject)
            await client.publish(subjects.room_messages(room.id, login.user), b"let me in")
            for _ in range(4):
                assert "permissions violation" in await errors.get()
        finally:
            await client.close()


async def test_unknown_user_is_rejected(server: Node, endpoint: BusEndpoint) -> None:
    login = identity("stranger").nats_login(await endpoint.bootstrap(), user("stranger"))
    with pytest.raises(UnknownUserError):
        async with endpoint.connect_as("stranger"):
            pytest.fail("an unknown user connected")
    client = Client()
    with pytest.raises(nats.errors.Error, match=r"(?i)authorization"):
        await client.connect(
            f"nats://127.0.0.1:{server.broker.client_port}",
            nkeys_seed_str=login.seed,
            token=login.token(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            error_cb=_ignore,
        )
    await client.close()


async def _ignore(_error: Exception) -> None: ...

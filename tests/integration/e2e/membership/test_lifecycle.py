"""The core flow: create a bus, exchange encrypted messages and remove a member, with no secrets on the server."""

import asyncio
from pathlib import Path

import nats.errors
import pytest
from nats.aio.client import Client

from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, Place, tail
from unibus.errors import NotFoundError, UnknownUserError
from unibus.model import subjects
from unibus.model.records import room_log
from unibus.server.daemon.node import Node


async def test_the_story(start_daemon: StartDaemon, data_dir: Path) -> None:
    place = Place((await start_daemon()).url, data_dir)
    await place.found("bob", "cyd")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob, place.enter("cyd") as cyd:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd")
        assert room.members == {"ada": "owner", "bob": "member", "cyd": "member"}
        hers, theirs = await bob.room("ops"), await cyd.room("ops")
        async with tail(room) as at_ada, tail(hers) as at_bob, tail(theirs) as at_cyd:
            await room.send("hello from ada")
            await hers.send("hi from bob")
            said = ["hello from ada", "hi from bob"]
            for reading in (at_ada, at_bob, at_cyd):
                assert await reading.until(2) == said
            assert [message.handle for message in at_ada.got] == ["ada", "bob"]

            live = await context_of(cyd).link.connection(room.id)
            await room.remove("cyd")
            assert live.gone.is_set() or await asyncio.wait_for(live.gone.wait(), 5)
            assert isinstance(await at_cyd.end(), NotFoundError)
            await room.send("without cyd")
            assert await at_bob.until(3) == [*said, "without cyd"]
            assert at_cyd.texts == said
            with pytest.raises(NotFoundError):
                await theirs.send("let me in")
            with pytest.raises(NotFoundError):
                await cyd.room("ops")
            async with tail(theirs) as again:
                assert isinstance(await again.end(), NotFoundError)
        assert at_ada.refused == at_bob.refused == []
    on_disk = place.bytes_on_disk()
    for secret in ("hello from ada", "hi from bob", "without cyd", identity("ada").seed, identity("cyd").seed):
        assert secret.encode() not in on_disk
    assert room.id.encode() in on_disk  # control: the search finds non-secret values


async def test_no_room_key_is_on_the_servers_disk_and_none_of_a_later_epoch_is_sealed_to_who_was_removed(
    node: tuple[Node, Place],
) -> None:
    running, place = node
    await place.found("bob", "cyd")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops", "since-join")
        for name in ("bob", "cyd"):
            await room.add(name)
        await room.remove("cyd")
        await room.rotate()
        keys = {epoch: await context_of(ada).keyring.key(room.state, epoch) for epoch in room.state.epochs}
        gone = {name: identity(name).user for name in ("bob", "cyd")}
        log = room_log(room.id)
        sealed = {name: await running.state.store.attachments(log, user, 0, 100) for name, user in gone.items()}
    assert [entry.position for entry in sealed["bob"]] == [2, 3, 4, 5]
    assert [entry.position for entry in sealed["cyd"]] == [3]
    on_disk = place.bytes_on_disk()
    assert len(keys) == 5
    assert not any(key in on_disk for key in keys.values())


async def test_a_removed_member_who_leaves_our_client_aside_gets_no_further(node: tuple[Node, Place]) -> None:
    """The attacker uses NATS and HTTP directly, with their own credentials."""
    running, place = node
    await place.found("bob", "cyd")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("cyd") as cyd:
        room = await ada.create_room("ops")
        await room.add("cyd")
        await room.remove("cyd")
        await room.send("without cyd")
        await room.rename("without cyd")
        log = room_log(room.id)
        shown = await context_of(cyd).api.records(log, 0)
        assert (len(shown.records), shown.head.sequence) == (3, 3), "the log ends for cyd with the removal"
        with pytest.raises(NotFoundError):
            await context_of(cyd).api.keys(log, 0)
        login = identity("cyd").nats_login(cyd.id)
        refusals: asyncio.Queue[str] = asyncio.Queue()

        async def note(error: Exception) -> None:
            refusals.put_nowait(str(error).lower())

        client = Client()
        await client.connect(
            f"nats://127.0.0.1:{running.bus.client_port}",
            nkeys_seed_str=login.seed,
            token=login.token([room.id]),
            inbox_prefix=subjects.inbox_prefix(login.user).encode(),
            error_cb=note,
            allow_reconnect=False,
        )
        try:
            asked = b'{"room":"%s","token":"%s","after":0}' % (room.id.encode(), b"t" * 22)
            answer = await client.request(subjects.control(login.user, "deliver"), asked, timeout=5)
            assert b"not-found" in answer.data
            for subject in (subjects.room_messages(room.id), subjects.delivery(identity("ada").user, ">"), ">"):
                await client.subscribe(subject)
            await client.publish(subjects.room_messages(room.id, login.user), b"let me in")
            for _ in range(4):
                assert "permissions violation" in await refusals.get()
        finally:
            await client.close()


async def test_who_was_never_admitted_gets_nowhere(node: tuple[Node, Place]) -> None:
    running, place = node
    login = identity("stranger").nats_login(await place.found())
    with pytest.raises(UnknownUserError):
        async with place.enter("stranger"):
            pytest.fail("an unknown user connected")
    client = Client()
    with pytest.raises(nats.errors.Error, match=r"(?i)authorization"):
        await client.connect(
            f"nats://127.0.0.1:{running.bus.client_port}",
            nkeys_seed_str=login.seed,
            token=login.token(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            error_cb=_ignore,
        )
    await client.close()


async def _ignore(_error: Exception) -> None: ...

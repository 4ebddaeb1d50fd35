"""A revoked owner colludes with the server and signs records that name an old directory head."""

import asyncio
import json
import time
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server, serving
from tests.integration.client.world import World, begun
from tests.support.builders import AT, identity, user
from unibus import connect
from unibus.client._logs.changes import Change
from unibus.client._state.trust_store import SETTLED, TrustStore
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import seal_to, sealed_digest
from unibus.errors import LogInvalidError, NotFoundError
from unibus.model.bodies import RoomAdd
from unibus.model.records import room_log, write_record

BOB = identity("bob")


def addition_by_cyd(world: World, plans: str, directory: Head) -> Change:
    """Sign, as cyd, a record that makes mallory an owner and gives her the current key."""
    room, mallory = world.rooms[plans], user("mallory")
    epoch = room.epoch_ref(room.epoch.number)
    sealed = {mallory: seal_to(world.key(plans), epoch, mallory, identity("mallory").sealing.public)}
    body = RoomAdd(user=mallory, role="owner", sealed=b64u(sealed_digest(sealed)))
    log = room_log(plans)
    raw = write_record(identity("cyd").signing, world.bus, log, room.head, body, at=AT, directory=directory)
    return Change(log, raw, sealed)


def aged(state: Path, seconds: float) -> None:
    """Move the stored time of the latest revocation into the past."""
    found = json.loads(state.read_text())
    found["revocation"][1] -= seconds
    state.write_text(json.dumps(found))


@pytest.fixture
def world() -> World:
    """A bus on which cyd is still an active owner of the room."""
    return begun()


@pytest.mark.parametrize(("known_for", "believed"), [(SETTLED + 1, False), (0.0, True)])
async def test_who_was_long_known_to_be_revoked_adds_nobody(
    server: Server, state: Path, plans: str, known_for: float, *, believed: bool
) -> None:
    world = server.world
    before = world.directory.head
    world.revoke("cyd")
    async with connect(server.url, BOB, state=state) as bus:
        await bus.room(plans)
    aged(state, known_for)
    async with connect(server.url, BOB, state=state) as bus:
        room = await bus.room(plans)
        world.take(addition_by_cyd(world, plans, before))
        if believed:  # cyd's last record may have been in flight
            assert (await bus.room(plans)).members["mallory"] == "owner"
            return
        with pytest.raises(LogInvalidError, match="signed by cyd, who was already revoked"):
            await room.rotate()
        assert "mallory" not in room.members
    async with connect(server.url, BOB, state=state) as bus:
        with pytest.raises(LogInvalidError):
            await bus.room(plans)


async def test_nor_while_another_process_is_shown_something_else(server: Server, state: Path, plans: str) -> None:
    """A head stored by another process must not validate a response that was already in flight."""
    world, path = server.world, f"/v1/rooms/{plans}/records"
    before, asked, go_on = world.directory.head, asyncio.Event(), asyncio.Event()
    world.revoke("cyd")
    async with connect(server.url, BOB, state=state) as bus:
        await bus.room(plans)
    aged(state, SETTLED + 1)

    async def slow(request: web.Request) -> web.Response:
        asked.set()
        await go_on.wait()
        return server.records(room_log(plans), request)

    async with (
        serving(world.split()) as there,
        connect(server.url, BOB, state=state) as first,
        connect(there.url, BOB, state=state) as second,
    ):
        room = await first.room(plans)
        world.take(addition_by_cyd(world, plans, before))
        server.answers[path] = slow
        looking = asyncio.create_task(first.room(plans))
        await asked.wait()
        there.world.rotate(plans)
        await second.room(plans)
        await first.users()  # reloads the shared state file
        go_on.set()
        with pytest.raises(LogInvalidError, match="signed by cyd, who was already revoked"):
            await looking
        assert "mallory" not in room.members


async def test_what_they_had_done_before_stays(server: Server, state: Path, plans: str) -> None:
    server.world.rotate(plans, by="cyd")
    for _ in range(4):
        async with connect(server.url, BOB, state=state) as bus:
            assert "bob" in (await bus.room(plans)).members
        if server.world.directory.active(user("cyd")):
            server.world.revoke("cyd")
        else:
            aged(state, SETTLED + 1)


async def test_what_was_done_while_somebody_was_not_in_the_room_is_believed(
    server: Server, state: Path, plans: str
) -> None:
    """A former member sees the log only up to their removal, so its apparent end proves nothing."""
    world = server.world
    world.remove(plans, "bob")
    then = Server(world.split())

    async def until_they_went(request: web.Request) -> web.Response:
        return then.records(room_log(plans), request)

    server.answers[f"/v1/rooms/{plans}/records"] = until_they_went
    world.rotate(plans, by="cyd")
    world.revoke("cyd")
    for _ in range(2):
        async with connect(server.url, BOB, state=state) as bus:
            with pytest.raises(NotFoundError):
                await bus.room(plans)
        aged(state, SETTLED + 1)
    world.add(plans, "bob")
    server.answers.clear()
    async with connect(server.url, BOB, state=state) as bus:
        assert (await bus.room(plans)).members == {"ada": "owner", "bob": "member"}


def test_a_revocation_counts_once_it_is_known_for_long(state: Path) -> None:
    memory, now = TrustStore(state), time.time()
    memory.pin_bus("A" * 43)
    assert memory.revocation.at(now) == 0
    memory.learn(7, now)
    memory.learn(5, now + 1)
    assert [memory.revocation.at(now + later) for later in (0, SETTLED - 1, SETTLED)] == [0, 0, 7]
    memory.learn(9, now + SETTLED + 5)
    memory.learn(11, now + SETTLED + 6)
    assert memory.revocation.at(now + SETTLED + 7) == 7
    memory.settle("room/x", 7)
    memory.save()
    found = TrustStore(state)
    assert (found.revocation, found.settled("room/x"), found.settled("room/y")) == (memory.revocation, 7, 0)
    assert found.revocation.at(now - 3600) == 7  # a clock that went back

"""A revoked owner colludes with the server and signs records that name an old directory head."""

import asyncio
import json
import time
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, serve_control_plane
from tests.support.builders import SIGNED_AT, identity, user, user_key
from tests.support.world import World, base_world
from unibus import connect
from unibus._errors import LogInvalidError
from unibus.client._logs.changes import SignedChange
from unibus.client._state.trust_store import REVOCATION_GRACE_PERIOD, TrustStore
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import seal_to, sealed_digest
from unibus.errors import NotFoundError
from unibus.model.bodies import RoomAdd, UserRole
from unibus.model.records import room_log, write_record

BOB = identity("bob")


def addition_by_cyd(world: World, room_id: str, directory: Head) -> SignedChange:
    """Sign, as cyd, a record that makes mallory an owner and gives her the current key."""
    room, mallory = world.rooms[room_id], user("mallory")
    epoch = room.epoch_ref(room.epoch.number)
    sealed = {mallory: seal_to(world.key(room_id), epoch, mallory, user_key("mallory").public)}
    body = RoomAdd(user=mallory, role="owner", sealed=b64u(sealed_digest(sealed)))
    log = room_log(room_id)
    raw = write_record(identity("cyd").signing, world.bus, log, room.head, body, at=SIGNED_AT, directory=directory)
    return SignedChange(log, raw, sealed)


def age_revocation(state: Path, seconds: float) -> None:
    """Move the stored time of the latest revocation into the past."""
    stored = json.loads(state.read_text())
    stored["revocation"][1] -= seconds
    state.write_text(json.dumps(stored))


@pytest.fixture
def world() -> World:
    """A bus on which cyd is still an active owner of the room."""
    return base_world()


@pytest.mark.parametrize(("age", "accepted"), [(REVOCATION_GRACE_PERIOD + 1, False), (0.0, True)])
async def test_record_is_rejected_after_grace_period(
    server: FakeControlPlane, state: Path, room_id: str, age: float, *, accepted: bool
) -> None:
    world = server.world
    world.append(world.signer("ada").sign_directory_record(world.directory, UserRole(user=user("cyd"), role="admin")))
    old_head = world.directory.head
    world.revoke("cyd")
    async with connect(server.url, BOB, state=state) as client:
        await client.room(room_id)
    age_revocation(state, age)
    async with connect(server.url, BOB, state=state) as client:
        room = await client.room(room_id)
        world.append(addition_by_cyd(world, room_id, old_head))
        if accepted:  # cyd's last record may have been in flight
            assert (await client.room(room_id)).members["mallory"] == "owner"
            return
        with pytest.raises(LogInvalidError, match="signed by cyd, who was already revoked"):
            await room.rotate()
        assert "mallory" not in room.members
    async with connect(server.url, BOB, state=state) as client:
        with pytest.raises(LogInvalidError):
            await client.room(room_id)


async def test_concurrent_process_does_not_bypass_check(server: FakeControlPlane, state: Path, room_id: str) -> None:
    """A head stored by another process must not validate a response that was already in flight."""
    world, path = server.world, f"/v1/rooms/{room_id}/records"
    old_head, requested, release = world.directory.head, asyncio.Event(), asyncio.Event()
    world.revoke("cyd")
    async with connect(server.url, BOB, state=state) as client:
        await client.room(room_id)
    age_revocation(state, REVOCATION_GRACE_PERIOD + 1)

    async def delayed_handler(request: web.Request) -> web.Response:
        requested.set()
        await release.wait()
        return server.records(room_log(room_id), request)

    async with (
        serve_control_plane(world.fork()) as other_server,
        connect(server.url, BOB, state=state) as first,
        connect(other_server.url, BOB, state=state) as second,
    ):
        room = await first.room(room_id)
        world.append(addition_by_cyd(world, room_id, old_head))
        server.handlers[path] = delayed_handler
        sync_task = asyncio.create_task(first.room(room_id))
        await requested.wait()
        other_server.world.rotate(room_id)
        await second.room(room_id)
        await first.users()  # reloads the shared state file
        release.set()
        with pytest.raises(LogInvalidError, match="signed by cyd, who was already revoked"):
            await sync_task
        assert "mallory" not in room.members


async def test_records_before_revocation_stay_valid(server: FakeControlPlane, state: Path, room_id: str) -> None:
    server.world.rotate(room_id, by="cyd")
    for _ in range(4):
        async with connect(server.url, BOB, state=state) as client:
            assert "bob" in (await client.room(room_id)).members
        if server.world.directory.is_active(user("cyd")):
            server.world.revoke("cyd")
        else:
            age_revocation(state, REVOCATION_GRACE_PERIOD + 1)


async def test_records_from_time_of_absence_are_accepted(server: FakeControlPlane, state: Path, room_id: str) -> None:
    """A former member sees the log only up to their removal, so its apparent end proves nothing."""
    world = server.world
    world.remove(room_id, "bob")
    old_server = FakeControlPlane(world.fork())

    async def serve_old_log(request: web.Request) -> web.Response:
        return old_server.records(room_log(room_id), request)

    server.handlers[f"/v1/rooms/{room_id}/records"] = serve_old_log
    world.rotate(room_id, by="cyd")
    world.revoke("cyd")
    for _ in range(2):
        async with connect(server.url, BOB, state=state) as client:
            with pytest.raises(NotFoundError):
                await client.room(room_id)
        age_revocation(state, REVOCATION_GRACE_PERIOD + 1)
    world.add(room_id, "bob")
    server.handlers.clear()
    async with connect(server.url, BOB, state=state) as client:
        assert (await client.room(room_id)).members == {"ada": "owner", "bob": "member"}


async def test_revocation_settles_after_grace_period(state: Path) -> None:
    trust_store, now = TrustStore(state), time.time()
    trust_store.pin_bus("A" * 43)
    assert trust_store.revocation.settled_at(now) == 0
    trust_store.record_revocation(7, now)
    trust_store.record_revocation(5, now + 1)
    assert [
        trust_store.revocation.settled_at(now + delay)
        for delay in (0, REVOCATION_GRACE_PERIOD - 1, REVOCATION_GRACE_PERIOD)
    ] == [0, 0, 7]
    trust_store.record_revocation(9, now + REVOCATION_GRACE_PERIOD + 5)
    trust_store.record_revocation(11, now + REVOCATION_GRACE_PERIOD + 6)
    assert trust_store.revocation.settled_at(now + REVOCATION_GRACE_PERIOD + 7) == 7
    trust_store.record_settled_revocation("room/x", 7)
    await trust_store.save()
    stored = TrustStore(state)
    assert (stored.revocation, stored.get_settled_revocation("room/x"), stored.get_settled_revocation("room/y")) == (
        trust_store.revocation,
        7,
        0,
    )
    assert stored.revocation.settled_at(now - 3600) == 7  # a clock that went back

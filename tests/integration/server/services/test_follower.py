"""Detection and enforcement of revoking records from other nodes."""

import asyncio

import pytest

from tests.integration.server.services.harness import ServiceHarness
from tests.support.builders import ANY_DIGEST, DirectoryBuilder, RoomBuilder, user
from unibus._util.tasks import cancel_tasks
from unibus.crypto.encoding import b64u
from unibus.model.bodies import RoomRemove, RoomRetention
from unibus.model.records import room_log
from unibus.server.services.records.follower import RecordFollower, RevocationTracker, may_revoke_access
from unibus.server.services.state.state_cache import StateCache


def test_detects_revoking_records() -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob")
    room = RoomBuilder(dir_builder)
    removal = room.sign("ada", RoomRemove(user=user("bob"), epoch=room.epoch(), sealed=ANY_DIGEST))
    assert may_revoke_access(removal.raw)
    assert may_revoke_access(dir_builder.sign_revoke("bob"))
    assert not may_revoke_access(room.created.raw)
    assert not may_revoke_access(room.sign("ada", RoomRetention()).raw)
    assert not may_revoke_access(dir_builder.sign_admit("cem"))


@pytest.mark.parametrize(
    "payload", [b"", b"[]", b"{", b'{"type": 1}', b'{"type": "room.new"}', b'{"type": "a", "type": "room.create"}']
)
def test_unparseable_payload_counts_as_revoking(payload: bytes) -> None:
    assert may_revoke_access(b"e30." + b64u(payload).encode() + b".AA")


@pytest.mark.parametrize(
    "payload",
    [
        b'{"body":{"type":"room.create","v":1},"type":"room.remove"}',
        b'{"type":"room.remove","z":{"type":"room.create","v":1}}',
        rb'{"type":"room.remove","z":"\"type\":\"room.create\",\"v\":1}"}',
        rb'{"type":"room.remove","z\"type":"room.create","v":1}',
        b'{"type":"room.remove","v":1}',
        b'{"type":"room.create","v":1',
    ],
)
def test_type_cannot_be_spoofed(payload: bytes) -> None:
    assert may_revoke_access(b"e30." + b64u(payload).encode() + b".AA")


@pytest.mark.parametrize("raw", [b"", b"nothing", b"a.=.b", b"\xff.\xff.\xff"])
def test_malformed_record_counts_as_revoking(raw: bytes) -> None:
    assert may_revoke_access(raw)


async def test_removal_before_load_is_enforced_afterwards(node: ServiceHarness, room: RoomBuilder) -> None:
    """A starting node can be notified of a removal before it has loaded the directory."""
    removal = room.sign_remove("bob")
    await node.commit("ada", room, removal)
    node.effects.calls.clear()
    cache, tracker = StateCache(node.store), RevocationTracker(node.store)
    follower = RecordFollower(cache, node.effects, cache.load, tracker)
    task = asyncio.create_task(follower.run())
    try:
        follower.on_record(room_log(room.id), room.state.head.sequence, removal.raw)
        node.effects.reached.clear()
        done, _ = await asyncio.wait([task], timeout=0.1)
        assert not done
        assert node.effects.calls == []
        await cache.load()
        async with asyncio.timeout(5):
            await node.effects.reached.wait()
        assert node.effects.calls == [("withdraw", user("bob"), room.id)]
    finally:
        await cancel_tasks(task)

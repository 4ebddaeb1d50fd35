"""Listing blobs with hostile manifests or pagination."""

import asyncio
from contextlib import nullcontext
from itertools import count

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, respond_with
from tests.support.builders import SIGNED_AT, identity, user
from tests.support.internals import new_sealer
from tests.support.world import World
from unibus import connect
from unibus._errors import EpochHiddenError, LogRolledBackError
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import sealed_size
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.crypto.heads import Head
from unibus.errors import VerificationError
from unibus.model.api.schemas import BlobsPage, BlobView
from unibus.model.blobs import BlobManifest, manifest_purpose

UNKNOWN_HEAD = Head(2**31, bytes(32))
MANIFEST_JSON = BlobManifest(name="x", size=1, key=b64u(bytes(32))).model_dump_json(exclude_none=True).encode()


def blob_with_unknown_heads(world: World, room: str, number: int, by: str = "mallory") -> BlobView:
    """Build a blob whose manifest refers to nonexistent records."""
    blob, state = b64u(bytes([number]) * 32), world.rooms[room]
    content = FrameContent(SIGNED_AT * 1000, UNKNOWN_HEAD, UNKNOWN_HEAD, (MANIFEST_JSON,))
    epoch, session = state.epoch_ref(state.epoch.number), bytes([number]) * 16
    frame = seal_frame(identity(by).signing, world.key(room), epoch, session, 0, content, manifest_purpose(blob)).data
    return BlobView(id=blob, size=sealed_size(1), uploader=user(by), stored_at=SIGNED_AT, manifest=b64u(frame))


async def test_unknown_heads_cause_one_sync_per_page(server: FakeControlPlane, world: World, room_id: str) -> None:
    page = BlobsPage(blobs=[blob_with_unknown_heads(world, room_id, number) for number in range(20)], next=None)
    server.handlers[f"/v1/rooms/{room_id}/blobs"] = respond_with(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        server.requests.clear()
        rejections: list[RejectedFrame] = []
        assert await room.blobs(on_rejected=rejections.append) == []
    assert [type(rejection.error) for rejection in rejections] == [LogRolledBackError] * 20
    for log in ("directory", f"rooms/{room_id}"):
        assert server.requests.count(f"GET /v1/{log}/records") == 1


async def test_newer_format_does_not_break_the_listing(server: FakeControlPlane, world: World, room_id: str) -> None:
    state, views = world.rooms[room_id], []
    for number, manifest in enumerate([b'{"v":2}', MANIFEST_JSON]):
        blob, epoch = b64u(bytes([number]) * 32), state.epoch_ref(state.epoch.number)
        content = FrameContent(SIGNED_AT * 1000, state.head, world.directory.head, (manifest,))
        key, session = world.key(room_id), bytes([number]) * 16
        frame = seal_frame(identity("ada").signing, key, epoch, session, 0, content, manifest_purpose(blob)).data
        views.append(BlobView(id=blob, size=sealed_size(1), uploader=user("ada"), stored_at=0, manifest=b64u(frame)))
    page = BlobsPage(blobs=views, next=None)
    server.handlers[f"/v1/rooms/{room_id}/blobs"] = respond_with(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as client:
        room, rejections = await client.room(room_id), list[RejectedFrame]()
        assert [blob.name for blob in await room.blobs(on_rejected=rejections.append)] == ["x"]
    assert [rejection.error.code for rejection in rejections] == ["upgrade-required"]


async def test_hidden_epoch_is_reported(server: FakeControlPlane, room_id: str) -> None:
    real_world = server.world.fork()
    real_world.remove(room_id, "mallory")
    page = BlobsPage(blobs=[blob_with_unknown_heads(real_world, room_id, number) for number in range(20)], next=None)
    server.handlers[f"/v1/rooms/{room_id}/blobs"] = respond_with(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as client:
        room, rejections = await client.room(room_id), list[RejectedFrame]()
        server.requests.clear()
        assert await room.blobs(on_rejected=rejections.append) == []
    assert [type(rejection.error) for rejection in rejections] == [EpochHiddenError] * 20
    assert server.requests.count(f"GET /v1/rooms/{room_id}/records") == 1


@pytest.mark.parametrize(("by", "blocks_sending"), [("ada", True), ("mallory", False)])
async def test_conflicting_manifest_blocks_sending_only_from_owner(
    server: FakeControlPlane, world: World, room_id: str, by: str, *, blocks_sending: bool
) -> None:
    """As with a message, the server may be hiding a removal."""
    page = BlobsPage(blobs=[blob_with_unknown_heads(world, room_id, 1, by)], next=None)
    server.handlers[f"/v1/rooms/{room_id}/blobs"] = respond_with(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        assert await room.blobs(on_rejected=lambda _: None) == []
        with pytest.raises(LogRolledBackError) if blocks_sending else nullcontext():
            await new_sealer(client, room).prepare()


async def test_owner_manifest_with_forked_key_blocks_sending(server: FakeControlPlane, room_id: str) -> None:
    real_world = server.world.fork("the truth")
    for world in (real_world, server.world):
        world.rotate(room_id)
    page = BlobsPage(blobs=[blob_with_unknown_heads(real_world, room_id, 1, "ada")], next=None)
    server.handlers[f"/v1/rooms/{room_id}/blobs"] = respond_with(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as client:
        room, rejections = await client.room(room_id), list[RejectedFrame]()
        assert await room.blobs(on_rejected=rejections.append) == []
        assert [type(rejection.error) for rejection in rejections] == [EpochHiddenError]
        with pytest.raises(EpochHiddenError):
            await new_sealer(client, room).prepare()


async def test_endless_empty_pages_are_rejected(server: FakeControlPlane, room_id: str) -> None:
    numbers = count()

    async def page(_request: web.Request) -> web.Response:
        return web.json_response({"blobs": [], "next": f"{next(numbers):043}"})

    server.handlers[f"/v1/rooms/{room_id}/blobs"] = page
    async with asyncio.timeout(10), connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        with pytest.raises(VerificationError, match="does not advance"):
            await room.blobs()

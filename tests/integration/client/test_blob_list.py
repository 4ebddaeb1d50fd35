"""Listing blobs with hostile manifests or pagination."""

import asyncio
from contextlib import nullcontext
from itertools import count

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server, always
from tests.integration.client.world import World
from tests.support.builders import AT, identity, user
from tests.support.internals import new_sealer
from unibus import connect
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import sealed_size
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import Content, seal_frame
from unibus.crypto.heads import Head
from unibus.errors import EpochHiddenError, LogRolledBackError, VerificationError
from unibus.model.blobs import BlobManifest, manifest_purpose
from unibus.model.wire import BlobsPage, BlobView

NOWHERE = Head(2**31, bytes(32))
TEXT = BlobManifest(name="x", size=1, key=b64u(bytes(32))).model_dump_json(exclude_none=True).encode()


def naming_what_is_nowhere(world: World, room: str, number: int, by: str = "mallory") -> BlobView:
    """Build a blob whose manifest refers to nonexistent records."""
    blob, state = b64u(bytes([number]) * 32), world.rooms[room]
    content = Content(AT * 1000, NOWHERE, NOWHERE, (TEXT,))
    epoch, session = state.epoch_ref(state.epoch.number), bytes([number]) * 16
    frame = seal_frame(identity(by).signing, world.key(room), epoch, session, 0, content, manifest_purpose(blob))
    return BlobView(id=blob, size=sealed_size(1), uploader=user(by), stored_at=AT, manifest=b64u(frame))


async def test_records_that_are_nowhere_are_looked_for_once_a_page(server: Server, world: World, plans: str) -> None:
    page = BlobsPage(blobs=[naming_what_is_nowhere(world, plans, number) for number in range(20)], next=None)
    server.answers[f"/v1/rooms/{plans}/blobs"] = always(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as bus:
        room = await bus.room(plans)
        server.seen.clear()
        refused: list[RejectedFrame] = []
        assert await room.blobs(on_rejected=refused.append) == []
    assert [type(refusal.error) for refusal in refused] == [LogRolledBackError] * 20
    for log in ("directory", f"rooms/{plans}"):
        assert server.seen.count(f"GET /v1/{log}/records") == 1


async def test_blobs_under_a_key_that_is_hidden_are_not_passed_over(server: Server, plans: str) -> None:
    truth = server.world.split()
    truth.remove(plans, "mallory")
    page = BlobsPage(blobs=[naming_what_is_nowhere(truth, plans, number) for number in range(20)], next=None)
    server.answers[f"/v1/rooms/{plans}/blobs"] = always(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as bus:
        room, refused = await bus.room(plans), list[RejectedFrame]()
        server.seen.clear()
        assert await room.blobs(on_rejected=refused.append) == []
    assert [type(refusal.error) for refusal in refused] == [EpochHiddenError] * 20
    assert server.seen.count(f"GET /v1/rooms/{plans}/records") == 1


@pytest.mark.parametrize(("by", "stops"), [("ada", True), ("mallory", False)])
async def test_an_owners_blob_that_contradicts_the_server_stops_what_would_go_out(
    server: Server, world: World, plans: str, by: str, *, stops: bool
) -> None:
    """As with a message, the server may be hiding a removal."""
    page = BlobsPage(blobs=[naming_what_is_nowhere(world, plans, 1, by)], next=None)
    server.answers[f"/v1/rooms/{plans}/blobs"] = always(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as bus:
        room = await bus.room(plans)
        assert await room.blobs(on_rejected=lambda _: None) == []
        with pytest.raises(LogRolledBackError) if stops else nullcontext():
            await new_sealer(bus, room).ready(False)


async def test_an_owners_blob_under_another_key_than_the_one_shown_does_so_too(server: Server, plans: str) -> None:
    truth = server.world.split("the truth")
    for world in (truth, server.world):
        world.rotate(plans)
    page = BlobsPage(blobs=[naming_what_is_nowhere(truth, plans, 1, "ada")], next=None)
    server.answers[f"/v1/rooms/{plans}/blobs"] = always(200, page.model_dump_json().encode())
    async with connect(server.url, identity("bob")) as bus:
        room, refused = await bus.room(plans), list[RejectedFrame]()
        assert await room.blobs(on_rejected=refused.append) == []
        assert [type(refusal.error) for refusal in refused] == [EpochHiddenError]
        with pytest.raises(EpochHiddenError):
            await new_sealer(bus, room).ready(False)


async def test_a_list_that_goes_on_with_nothing_in_it_is_given_up(server: Server, plans: str) -> None:
    numbers = count()

    async def page(_request: web.Request) -> web.Response:
        return web.json_response({"blobs": [], "next": f"{next(numbers):043}"})

    server.answers[f"/v1/rooms/{plans}/blobs"] = page
    async with asyncio.timeout(10), connect(server.url, identity("bob")) as bus:
        room = await bus.room(plans)
        with pytest.raises(VerificationError, match="does not advance"):
            await room.blobs()

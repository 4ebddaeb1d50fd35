"""Pinning of room names and handles."""

from pathlib import Path

import pytest

from tests.integration.client.hostile import Server, always
from tests.support.builders import identity, user
from tests.support.internals import context_of
from unibus import connect
from unibus.client._logs.naming import pin_user
from unibus.client._state.trust_store import TrustStore
from unibus.errors import NotFoundError, RoomMissingError
from unibus.model.bodies import RoomArchive, RoomRename, Strict

BOB = identity("bob")


def lookalike(server: Server) -> str:
    """Have mallory add bob to a second room called "plans", and make the server list only that one."""
    fake = server.world.create("plans", by="mallory")
    server.world.add(fake, "bob", by="mallory")
    server.rooms = [fake]
    return fake


async def test_a_name_leads_to_no_other_room_because_the_server_leaves_one_out(
    server: Server, state: Path, plans: str
) -> None:
    async with connect(server.url, BOB, state=state) as bus:
        assert (await bus.room("plans")).id == plans
    fake = lookalike(server)
    async with connect(server.url, BOB, state=state) as bus:
        server.seen.clear()
        assert (await bus.room("plans")).id == plans
        assert "GET /v1/rooms" not in server.seen  # a pinned name needs no listing
        server.answers[f"/v1/rooms/{plans}/records"] = always(404, b'{"type":"urn:unibus:problem:not-found"}')
        with pytest.raises(RoomMissingError, match=rf"'plans' \({plans}\)"):
            await bus.room("plans")
        server.answers.clear()
        server.world.remove(plans, "bob")
        with pytest.raises(NotFoundError, match=f"'plans' referred to room {plans}, .* {fake} has that name"):
            await bus.room("plans")
        assert (await bus.room(fake)).id == fake
        assert (await bus.room("plans")).id == fake  # opening it by id moved the pin


async def test_to_look_at_a_room_does_not_give_it_the_name_of_another(server: Server, state: Path, plans: str) -> None:
    async with connect(server.url, BOB, state=state) as bus:
        assert (await bus.room("plans")).id == plans
        fake = lookalike(server)
        assert (await bus.room(fake)).id == fake
        assert (await bus.room("plans")).id == plans


@pytest.mark.parametrize(
    ("ended", "now"), [(RoomRename(name="old plans"), "called 'old plans'"), (RoomArchive(), "archived")]
)
async def test_a_name_that_became_free_leads_elsewhere_once_the_other_was_named_by_its_id(
    server: Server, state: Path, plans: str, ended: Strict, now: str
) -> None:
    async with connect(server.url, BOB, state=state) as bus:
        await bus.room("plans")
        world = server.world
        world.take(world.signer("ada").in_room(world.rooms[plans], world.directory, ended))
        fake = lookalike(server)
        with pytest.raises(
            NotFoundError, match=f"'plans' referred to room {plans}, which is now {now}; room {fake} has"
        ):
            await bus.room("plans")
        assert (await bus.room(fake)).id == fake
        assert (await bus.room("plans")).id == fake
    assert TrustStore(state).called("plans") == fake


async def test_a_name_may_be_anything_and_is_remembered_by_all_processes_of_an_identity(tmp_path: Path) -> None:
    one, other = (TrustStore(tmp_path / "state") for _ in range(2))
    one.pin_bus("A" * 43)
    other.pin_bus("A" * 43)
    one.call('{"…', "a" * 26)
    other.call("plans", "b" * 26)
    one.call("more", "c" * 26)
    found = TrustStore(tmp_path / "state")
    assert [found.called(name) for name in ('{"…', "plans", "more", "none")] == ["a" * 26, "b" * 26, "c" * 26, None]


async def test_a_change_is_about_who_has_the_handle_now(server: Server) -> None:
    world = server.world
    async with connect(server.url, identity("ada")) as bus:
        world.rename("bob", "old-bob")
        world.rename("mallory", "bob")
        named = pin_user(bus.directory, "bob")
        await context_of(bus).replica.sync_directory()
        assert named() == user("mallory")
        world.rename("mallory", "mal")
        world.rename("bob", "bob")
        await context_of(bus).replica.sync_directory()
        assert named() == user("mallory")  # a retry keeps its target
        assert pin_user(bus.directory, "bob")() == user("bob")

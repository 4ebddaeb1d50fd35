"""Authorization of reads and NATS connections."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness, open_services
from tests.support.builders import DirectoryBuilder, RoomBuilder, user
from unibus.errors import ForbiddenError, InvalidInputError, LimitReachedError, NotFoundError, UnknownUserError
from unibus.model.records import room_log
from unibus.server.services import authorizer
from unibus.server.services.interfaces import Grants
from unibus.server.store.interface import Entry
from unibus.server.store.sqlite.engine import SqliteStore


async def revoke(node: ServiceHarness, dir_builder: DirectoryBuilder, name: str) -> None:
    raw = dir_builder.sign_revoke(name)
    await node.membership.append_directory(user("ada"), raw)
    dir_builder.apply(raw)


async def test_log_pagination(node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder) -> None:
    page = await node.queries.get_directory_page(user("bob"), 0, 2)
    assert (page.records, page.head) == (dir_builder.records[:2], dir_builder.directory.head)
    rest = await node.queries.get_directory_page(user("bob"), 2, 500)
    assert [*page.records, *rest.records] == dir_builder.records
    room_page = await node.queries.get_room_page(user("rex"), room.id, 1, 500)
    assert (room_page.records, room_page.head) == (room.records[1:], room.state.head)
    assert node.cache.bus_id() == dir_builder.bus


async def test_foreign_and_missing_rooms_are_indistinguishable(node: ServiceHarness, room: RoomBuilder) -> None:
    errors = []
    for room_id in (room.id, "a" * 26):
        for attempt in (
            node.queries.get_room_page(user("cyd"), room_id, 0, 10),
            node.queries.get_sealed_keys(user("cyd"), room_id, 0, 10),
            node.authorizer.require_read(user("cyd"), room_id),
        ):
            with pytest.raises(NotFoundError) as caught:
                await attempt
            errors.append((caught.value.message, dict(caught.value.extra)))
    assert len(errors) == 6
    assert all(error == errors[0] for error in errors)


async def test_former_member_reads_up_to_departure(node: ServiceHarness, room: RoomBuilder) -> None:
    bob = user("bob")
    await node.commit("ada", room, room.sign_remove("bob"))
    departure = room.state.head
    await node.commit("ada", room, room.sign_rotate())
    for after in range(6):
        room_page = await node.queries.get_room_page(bob, room.id, after, 10)
        assert (list(room_page.records), room_page.head) == (room.records[after : departure.sequence], departure)
    with pytest.raises(NotFoundError):
        await node.queries.get_sealed_keys(bob, room.id, 0, 10)
    await node.commit("ada", room, room.sign_add("bob"))
    room_page = await node.queries.get_room_page(bob, room.id, 0, 10)
    assert (list(room_page.records), room_page.head) == (room.records, room.state.head)


@pytest.mark.parametrize(
    "room_id", ["", "a", "../" + "a" * 23, "A" * 26, "a" * 25 + "*", "a" * 25 + "\n", "\ud800" * 26]
)
async def test_invalid_room_id_is_rejected(node: ServiceHarness, room_id: str) -> None:
    with pytest.raises(InvalidInputError):
        await node.authorizer.require_read(user("ada"), room_id)
    assert await node.authorizer.authorize_connection(user("ada"), [room_id]) == Grants(user("ada"), ())


async def test_revoked_and_unknown_users_have_no_access(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    await revoke(node, dir_builder, "bob")
    for name in ("bob", "zoe"):
        for attempt in (
            node.queries.get_directory_page(user(name), 0, 10),
            node.queries.get_room_page(user(name), room.id, 0, 10),
            node.queries.get_sealed_keys(user(name), room.id, 0, 10),
            node.authorizer.list_rooms(user(name), "", 10),
            node.authorizer.authorize_connection(user(name), None),
            node.authorizer.authorize_connection(user(name), [room.id]),
            node.authorizer.require_read(user(name), room.id),
        ):
            with pytest.raises(UnknownUserError):
                await attempt


async def test_require_admin(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    assert node.authorizer.require_admin(user("ada")) == user("ada")
    for name in ("bob", "zoe"):
        with pytest.raises(ForbiddenError):
            node.authorizer.require_admin(user(name))
    admission = dir_builder.sign_admit("dan", role="admin")
    await node.membership.append_directory(user("ada"), admission)
    dir_builder.apply(admission)
    await revoke(node, dir_builder, "dan")
    with pytest.raises(ForbiddenError):
        node.authorizer.require_admin(user("dan"))


async def test_connection_grants(node: ServiceHarness, room: RoomBuilder, dir_builder: DirectoryBuilder) -> None:
    other = RoomBuilder(dir_builder, "bob", name="other")
    await node.submit("bob", other, other.created)
    both = tuple(sorted((room.id, other.id)))
    assert await node.authorizer.authorize_connection(user("bob"), None) == Grants(user("bob"), both, both)
    assert await node.authorizer.authorize_connection(user("ada"), None) == Grants(user("ada"), (room.id,), (room.id,))
    assert await node.authorizer.authorize_connection(user("rex"), None) == Grants(user("rex"), (), (room.id,))
    assert await node.authorizer.authorize_connection(user("cyd"), [room.id, other.id]) == Grants(user("cyd"), ())
    assert await node.authorizer.authorize_connection(user("bob"), []) == Grants(user("bob"), ())
    requested = [other.id, other.id, "*", ">", "a" * 26, room.id + ".msg.>", room.id.upper()]
    assert await node.authorizer.authorize_connection(user("bob"), requested) == Grants(
        user("bob"), (other.id,), (other.id,)
    )


async def test_rooms_per_connection_limit(node: ServiceHarness, room: RoomBuilder) -> None:
    with pytest.raises(LimitReachedError, match="list the ones it needs"):
        await node.authorizer.authorize_connection(user("bob"), [room.id] * (authorizer.MAX_ROOMS_PER_CONNECTION + 1))


class SlowStore(SqliteStore):
    """A store that pauses one read: it sets `reached`, then waits for `resume` before returning."""

    paused_read: tuple[str, int] | None = None

    async def entries(self, log: str, after: int, limit: int) -> list[Entry]:
        entries = await super().entries(log, after, limit)
        if (log, after) == self.paused_read:
            self.paused_read = None
            self.reached.set()
            await self.resume.wait()
        return entries

    def pause(self, log: str, after: int = 0) -> None:
        self.paused_read, self.reached, self.resume = (log, after), asyncio.Event(), asyncio.Event()


@pytest.mark.parametrize("how", ["removed", "revoked"])
async def test_access_lost_during_authorization_is_not_granted(
    tmp_path: Path, node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder, how: str
) -> None:
    other = RoomBuilder(dir_builder, "bob", name="other")
    await node.submit("bob", other, other.created)
    async with open_services(tmp_path / "unibus.db", engine=SlowStore) as peer:
        assert isinstance(peer.store, SlowStore)
        peer.store.pause(room_log(other.id))
        admission = asyncio.create_task(peer.authorizer.authorize_connection(user("bob"), [room.id, other.id]))
        await peer.store.reached.wait()
        if how == "removed":
            await peer.submit("ada", room, room.sign_remove("bob"))
        else:
            await revoke(peer, dir_builder, "bob")
        peer.store.resume.set()
        if how == "removed":
            assert await admission == Grants(user("bob"), (other.id,), (other.id,))
        else:
            with pytest.raises(UnknownUserError):
                await admission


async def test_slow_read_does_not_restore_stale_state(tmp_path: Path, node: ServiceHarness, room: RoomBuilder) -> None:
    assert node.authorizer.require_user(user("bob")) == user("bob")
    async with open_services(tmp_path / "unibus.db", engine=SlowStore) as peer:
        assert isinstance(peer.store, SlowStore)
        # The read sees the end of the log before another node removes Bob, but returns afterwards.
        peer.store.pause(room_log(room.id), after=3)
        check = asyncio.create_task(peer.authorizer.require_read(user("bob"), room.id))
        await peer.store.reached.wait()
        await node.commit("ada", room, room.sign_remove("bob"))
        peer.cache.on_record(room_log(room.id), room.state.head.sequence)
        peer.store.resume.set()
        with pytest.raises(NotFoundError):
            await check
        assert (await peer.cache.room(room.id)).head == room.state.head
        assert await peer.authorizer.authorize_connection(user("bob"), [room.id]) == Grants(user("bob"), ())


async def test_revocation_during_room_load_denies_access(
    tmp_path: Path, node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    assert node.cache.bus_id() == dir_builder.bus
    async with open_services(tmp_path / "unibus.db", engine=SlowStore) as peer:
        assert isinstance(peer.store, SlowStore)
        peer.store.pause(room_log(room.id))
        check = asyncio.create_task(peer.authorizer.require_read(user("bob"), room.id))
        await peer.store.reached.wait()
        await revoke(peer, dir_builder, "bob")
        peer.store.resume.set()
        with pytest.raises(NotFoundError):
            await check


async def test_room_pagination(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    rooms = [RoomBuilder(dir_builder, name=f"room {n}") for n in range(5)]
    for room in rooms:
        await node.submit("ada", room, room.created)
    ids = sorted(room.id for room in rooms)
    assert await node.authorizer.list_rooms(user("ada"), "", 2) == ids[:2]
    assert await node.authorizer.list_rooms(user("ada"), ids[1], 10) == ids[2:]
    assert await node.authorizer.list_rooms(user("bob"), "", 10) == []


async def test_sealed_keys_are_served_only_to_recipient(node: ServiceHarness, room: RoomBuilder) -> None:
    await node.commit("ada", room, room.sign_rotate())
    for name, positions in (("ada", [1, 4]), ("bob", [2, 4]), ("rex", [3, 4])):
        keys = await node.queries.get_sealed_keys(user(name), room.id, 0, 10)
        assert [key.position for key in keys] == positions
    assert [key.position for key in await node.queries.get_sealed_keys(user("ada"), room.id, 1, 10)] == [4]
    assert len(await node.queries.get_sealed_keys(user("ada"), room.id, 0, 1)) == 1
    assert (await node.queries.get_directory_page(user("ada"), len(room.builder.records), 10)).records == []

"""A node authorizes nothing while it may not know, or has not yet enforced, a revocation."""

from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness, open_services
from tests.support.archives import without_triggers
from tests.support.builders import DirectoryBuilder, RoomBuilder, user
from unibus._errors import NoQuorumError, StorageUnavailableError
from unibus.errors import UnknownUserError
from unibus.model.records import DIRECTORY
from unibus.server.services.authorizer import Authorizer
from unibus.server.store.interface import Append
from unibus.server.store.sqlite.engine import SqliteStore


class LeasedStore(SqliteStore):
    """A store whose lease a test can end."""

    expired = False

    def check_current(self) -> None:
        if self.expired:
            raise NoQuorumError


async def assert_refused(authorizer: Authorizer, room: RoomBuilder, match: str | None = None) -> None:
    for check in (authorizer.may_write, authorizer.require_read):
        with pytest.raises(StorageUnavailableError, match=match):
            await check(user("bob"), room.id)
    with pytest.raises(StorageUnavailableError, match=match):
        await authorizer.authorize_connection(user("bob"), [room.id])


async def test_cached_room_is_not_used_after_the_lease(tmp_path: Path, room: RoomBuilder) -> None:
    async with open_services(tmp_path / "unibus.db", engine=LeasedStore) as peer:
        assert isinstance(peer.store, LeasedStore)
        assert await peer.authorizer.may_write(user("bob"), room.id)
        peer.store.expired = True
        await assert_refused(peer.authorizer, room)


@pytest.mark.parametrize("first", ["frame", "login"])
async def test_revocation_counts_before_the_follower_has_applied_it(
    tmp_path: Path, node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder, first: str
) -> None:
    """The lease is renewed as soon as the store has caught up."""
    async with open_services(tmp_path / "unibus.db") as peer:
        pending = set[tuple[str, int]]()
        authorizer = Authorizer(peer.cache, peer.store, pending)
        assert await authorizer.may_write(user("bob"), room.id)
        head, _ = await node.membership.append_directory(user("ada"), dir_builder.sign_revoke("bob"))
        peer.cache.on_record(DIRECTORY, head.sequence)
        pending.add((DIRECTORY, head.sequence))
        if first == "login":
            with pytest.raises(UnknownUserError):
                await authorizer.authorize_connection(user("bob"), [room.id])
        with pytest.raises(StorageUnavailableError, match="disconnecting a revoked device"):
            await authorizer.may_write(user("bob"), room.id)
        assert await authorizer.may_write(user("ada"), room.id)


async def test_invalid_directory_record_stops_the_node_until_it_is_repaired(
    tmp_path: Path, node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    position = node.cache.directory.head.sequence + 1
    await node.store.append(Append(DIRECTORY, position, b"perhaps a revocation"))
    node.cache.on_record(DIRECTORY, position)
    await assert_refused(node.authorizer, room, "invalid")
    with pytest.raises(StorageUnavailableError, match="otherwise restore a backup"):
        node.authorizer.require_user(user("bob"))

    repair = (dir_builder.sign_revoke("eve"), b"perhaps a revocation")
    with without_triggers(tmp_path / "unibus.db") as db:
        db.execute("UPDATE entries SET value = ? WHERE value = ?", repair)
    assert await node.authorizer.may_write(user("bob"), room.id)

"""Purging of rooms whose members have all been revoked."""

import asyncio
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness
from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, identity, user
from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.crypto.encoding import b64u
from unibus.errors import ForbiddenError, NotFoundError
from unibus.model.bodies import RoomAccept, RoomArchive, RoomLeave
from unibus.server.services.abandoned_rooms import GRACE_PERIOD, AbandonedRoomPurger
from unibus.server.services.blobs import BlobService
from unibus.server.services.state.migration_log import MIGRATION_LOG
from unibus.server.services.state.room_index import member_index_key
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobKey
from unibus.server.store.interface import Append

ID = b64u(sha256(b"sealed").digest())


@dataclass
class FakePurger:
    """A `MessagePurger` with a message count per room. Set `down` to simulate a broker outage."""

    counts: dict[str, int] = field(default_factory=dict)
    down: bool = False

    async def purge_room(self, room: str) -> int:
        if self.down:
            raise BrokerUnavailableError("the broker is down")
        return self.counts.pop(room, 0)


@dataclass
class Scenario:
    """A node with two rooms: `solo` has only Eve, and `shared` has Ada, Bob and Eve."""

    node: ServiceHarness
    dir_builder: DirectoryBuilder
    solo: RoomBuilder
    shared: RoomBuilder
    files: FileBlobStore
    blobs: BlobService
    messages: FakePurger
    now: float = SIGNED_AT

    def purger(self) -> AbandonedRoomPurger:
        """Create a fresh purger, as after a restart."""
        node = self.node
        return AbandonedRoomPurger(
            node.cache,
            node.authorizer,
            node.store,
            self.blobs,
            self.messages,
            node.audit,
            lambda: self.now,
            GRACE_PERIOD,
        )

    async def revoke(self, name: str) -> None:
        raw = self.dir_builder.sign_revoke(name)
        self.dir_builder.apply(raw)
        await self.node.membership.append_directory(user("ada"), raw)

    async def blob_count(self, room: RoomBuilder) -> int:
        """Count a room's blobs and uploads."""
        uploads, blobs = await self.files.scan()
        return [place.scope for place in (*(u.key for u in uploads), *(h.key for h in blobs))].count(room.id)


@pytest.fixture
async def scenario(node: ServiceHarness, dir_builder: DirectoryBuilder, tmp_path: Path) -> Scenario:
    solo, shared = RoomBuilder(dir_builder, "eve", name="alone"), RoomBuilder(dir_builder, name="shared")
    await node.submit("eve", solo, solo.created)
    await node.submit("ada", shared, shared.created)
    await node.commit("ada", shared, shared.sign_add("eve"))
    await node.commit("ada", shared, shared.sign_add("bob"))
    files = await FileBlobStore.open(tmp_path / "blobs")
    for room in (solo, shared):
        await files.begin_upload(BlobKey(room.id, ID, user("eve")), 100)
    blobs = BlobService(node.cache, node.authorizer, files, node.audit, lambda: SIGNED_AT)
    await blobs.recount()
    return Scenario(node, dir_builder, solo, shared, files, blobs, FakePurger({solo.id: 5, shared.id: 7}))


async def test_purged_after_grace_period(scenario: Scenario) -> None:
    purger, before = scenario.purger(), scenario.blobs.stored_bytes
    assert await purger.sweep() == 0
    await scenario.revoke("eve")
    scenario.now = SIGNED_AT + GRACE_PERIOD - 1
    assert await purger.sweep() == 0
    assert scenario.messages.counts[scenario.solo.id] == 5
    scenario.now = SIGNED_AT + GRACE_PERIOD
    assert await purger.sweep() == 1
    assert scenario.messages.counts == {scenario.shared.id: 7}
    assert (await scenario.blob_count(scenario.solo), await scenario.blob_count(scenario.shared)) == (0, 1)
    assert scenario.blobs.stored_bytes == before // 2
    entry = (await scenario.node.audit.read(0, 1000))[-1]
    assert (entry.actor, entry.action, entry.target) == ("-", "room.purge", scenario.solo.id)
    assert entry.details == {"messages": 5, "blob_bytes": 100}
    assert await purger.sweep() == 0


async def test_no_duplicate_audit_entry_after_restart(scenario: Scenario) -> None:
    await scenario.revoke("eve")
    scenario.now = SIGNED_AT + GRACE_PERIOD
    await scenario.purger().sweep()
    length = len(await scenario.node.audit.read(0, 1000))
    await scenario.purger().sweep()
    assert len(await scenario.node.audit.read(0, 1000)) == length


async def test_active_member_prevents_purge(scenario: Scenario) -> None:
    purger = scenario.purger()
    await scenario.revoke("eve")
    for actor in ("ada", "bob"):
        with pytest.raises(NotFoundError if actor == "ada" else ForbiddenError):
            await purger.purge(identity(actor).device, scenario.shared.id)
    scenario.now = SIGNED_AT + 100 * GRACE_PERIOD
    await purger.sweep()
    assert scenario.messages.counts == {scenario.shared.id: 7}
    assert await scenario.blob_count(scenario.shared) == 1


async def test_grace_period_starts_at_last_revocation(scenario: Scenario) -> None:
    other = RoomBuilder(scenario.dir_builder, "eve", name="two")
    await scenario.node.submit("eve", other, other.created)
    await scenario.node.commit("eve", other, other.sign_add("cyd", by="eve"))
    await scenario.node.commit("cyd", other, other.sign("cyd", RoomAccept()))
    scenario.messages.counts[other.id] = 1
    await scenario.revoke("eve")
    scenario.dir_builder.at = SIGNED_AT + 200
    await scenario.revoke("cyd")
    scenario.now = SIGNED_AT + GRACE_PERIOD + 199
    await scenario.purger().sweep()
    assert scenario.messages.counts == {scenario.shared.id: 7, other.id: 1}
    scenario.now += 1
    await scenario.purger().sweep()
    assert scenario.messages.counts == {scenario.shared.id: 7}


async def test_earlier_revocation_does_not_shorten_grace_period(scenario: Scenario) -> None:
    await scenario.revoke("eve")
    await scenario.revoke("bob")
    scenario.dir_builder.at = SIGNED_AT + 200
    for body in (RoomArchive(), RoomLeave()):
        await scenario.node.commit("ada", scenario.shared, scenario.shared.sign("ada", body))
    for seconds, counts in ((199, {scenario.shared.id: 7}), (200, {})):
        scenario.now = SIGNED_AT + GRACE_PERIOD + seconds
        await scenario.purger().sweep()
        assert scenario.messages.counts == counts


async def test_only_admin_can_purge_immediately(scenario: Scenario) -> None:
    purger = scenario.purger()
    with pytest.raises(NotFoundError) as alive:
        await purger.purge(identity("ada").device, scenario.solo.id)
    with pytest.raises(NotFoundError) as unknown:
        await purger.purge(identity("ada").device, "a" * 26)
    assert alive.value.message == unknown.value.message  # or an admin would learn which rooms others have
    await scenario.revoke("eve")
    for actor in ("bob", "eve"):
        with pytest.raises(ForbiddenError):
            await purger.purge(identity(actor).device, scenario.solo.id)
    assert scenario.messages.counts[scenario.solo.id] == 5
    await purger.purge(identity("ada").device, scenario.solo.id)
    assert scenario.messages.counts == {scenario.shared.id: 7}
    entry = (await scenario.node.audit.read(0, 1000))[-1]
    assert (entry.actor, entry.action, entry.target) == (user("ada"), "room.purge", scenario.solo.id)
    await purger.purge(identity("ada").device, scenario.solo.id)  # idempotent


async def test_purge_outlasts_its_request_and_is_audited_once(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_started = asyncio.Event()
    may_finish = asyncio.Event()
    purge_at_once = scenario.messages.purge_room

    async def purge_slowly(room: str) -> int:
        count = await purge_at_once(room)
        has_started.set()
        await may_finish.wait()
        return count

    monkeypatch.setattr(scenario.messages, "purge_room", purge_slowly)
    purger = scenario.purger()
    await scenario.revoke("eve")
    request = asyncio.create_task(purger.purge(identity("ada").device, scenario.solo.id))
    await has_started.wait()
    await cancel_tasks(request)  # as by the request's timeout
    retry = asyncio.create_task(purger.purge(identity("ada").device, scenario.solo.id))
    await asyncio.sleep(0.2)  # lets the call get as far as it can
    may_finish.set()
    await retry
    purges = [entry.details for entry in await scenario.node.audit.read(0, 1000) if entry.action == "room.purge"]
    assert purges == [{"messages": 5, "blob_bytes": 100}]


async def test_purge_is_retried_after_broker_outage(scenario: Scenario) -> None:
    purger = scenario.purger()
    await scenario.revoke("eve")
    scenario.now, scenario.messages.down = SIGNED_AT + GRACE_PERIOD, True
    with pytest.raises(BrokerUnavailableError):
        await purger.sweep()
    with pytest.raises(BrokerUnavailableError):
        await purger.purge(identity("ada").device, scenario.solo.id)
    scenario.messages.down = False
    assert await purger.sweep() == 1
    assert scenario.messages.counts == {scenario.shared.id: 7}


async def test_wrong_index_does_not_cause_purge(scenario: Scenario) -> None:
    """The room's log is authoritative even if the index lacks the active members."""
    deletions = {member_index_key(user(name), scenario.shared.id): None for name in ("ada", "bob")}
    await scenario.node.store.append(Append("x", 1, b"x", {}, deletions))
    await scenario.revoke("eve")
    scenario.now = SIGNED_AT + GRACE_PERIOD
    assert await scenario.purger().sweep() == 1
    assert scenario.messages.counts == {scenario.shared.id: 7}


async def test_no_purge_during_migration(scenario: Scenario) -> None:
    await scenario.revoke("eve")
    scenario.now = SIGNED_AT + GRACE_PERIOD
    scenario.node.cache.on_record(MIGRATION_LOG, 1)
    with pytest.raises(StorageUnavailableError):
        await scenario.purger().sweep()
    assert scenario.messages.counts[scenario.solo.id] == 5

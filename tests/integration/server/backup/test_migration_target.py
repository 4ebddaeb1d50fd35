"""The target side of a migration: verification, resumption and conflicts."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from tests.integration.server.backup.migration_harness import (
    FRAMES,
    STOPPED_AT,
    STREAM_STATE,
    UNKNOWN_BLOB,
    Export,
    Target,
    ignore_progress,
    open_target,
)
from tests.integration.server.services.harness import TOKEN, ServiceHarness, open_services
from tests.integration.server.services.sample_blob import DATA, ID, manifest
from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, user, with_flipped_bit
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import (
    BootstrapTokenError,
    ConstraintError,
    DigestMismatchError,
    InvalidInputError,
    NotFoundError,
    StorageUnavailableError,
    UnibusError,
    UploadConflictError,
)
from unibus.model.backup import BlobPart
from unibus.model.records import room_log
from unibus.server.services.migration_log import last_migration
from unibus.server.store.blobs.interface import BlobInfo, Upload
from unibus.server.store.interface import Append


@pytest.fixture
async def export(node: ServiceHarness, room: RoomBuilder, tmp_path: Path) -> Export:
    """An exported bus with one room of three members."""
    assert room.id
    return await Export.from_node(node, tmp_path / "sent.sqlite3")


@pytest.fixture
async def target(tmp_path: Path) -> AsyncIterator[Target]:
    async with open_target(tmp_path / "here") as target:
        yield target


async def stage(target: Target) -> str:
    _, entry = await last_migration(target.node.store)
    return entry.stage if entry is not None else "none"


async def rejection_message(target: Target, export: Export) -> str:
    """Assert that the migration is rejected before anything is stored, and return the error message."""
    with pytest.raises(ConstraintError) as caught:
        await target.begin(export)
    assert await target.node.stored_logs() == {}
    return caught.value.message


async def test_imports_everything(target: Target, export: Export, node: ServiceHarness, room: RoomBuilder) -> None:
    await target.migrate(export)
    logs = await target.node.stored_logs()
    assert json.loads(logs.pop("migrations")[-1])["stage"] == "finished"
    assert logs == await node.stored_logs()
    log = room_log(room.id)
    for name in map(user, ("ada", "bob", "rex")):
        assert await target.node.store.attachments(log, name, 0, 9) == await node.store.attachments(log, name, 0, 9)
        assert await target.node.authorizer.list_rooms(name, "", 9) == [room.id]
    assert await target.node.store.index_entries("", "", 99) == await node.store.index_entries("", "", 99)
    assert target.messages.state == STREAM_STATE
    assert not (target.node.store._path.parent / "migrating").exists()  # noqa: SLF001 - the interface does not expose the path


async def test_audit_logs_stay_separate(target: Target, export: Export, node: ServiceHarness) -> None:
    """The source and target nodes have the same name."""
    with pytest.raises(BootstrapTokenError):
        target.service.check("wrong")
    await target.migrate(export)
    imported = await target.node.store.entries(f"audit/test@{export.header.bus[:8]}", 0, 999)
    assert imported == await node.store.entries("audit/test", 0, 999)
    local = await target.node.audit.read(0, 9)
    assert [(entry.action, entry.outcome) for entry in local] == [("bus.migrate", "rejected"), ("bus.migrate", "ok")]


async def test_sets_replay_cutoff_but_keeps_invites(target: Target, export: Export) -> None:
    await target.migrate(export)
    assert target.node.cache.migration_cutoff == STOPPED_AT + MAX_CLOCK_SKEW
    assert target.node.cache.restore_cutoff == 0


async def test_bus_can_be_migrated_twice(target: Target, export: Export, node: ServiceHarness, tmp_path: Path) -> None:
    await target.migrate(export)
    second_export = await Export.from_node(target.node, tmp_path / "again.sqlite3")
    async with open_target(tmp_path / "there") as second_target:
        await second_target.migrate(second_export)
        logs = await second_target.node.stored_logs()
        assert len(logs.pop("migrations")) == 2
        assert logs == await node.stored_logs()
        assert f"audit/test@{export.header.bus[:8]}@{export.header.bus[:8]}" in await second_target.node.store.logs(
            "audit/", "", 9
        )


async def test_does_not_serve_during_migration(target: Target, export: Export) -> None:
    await target.begin(export)
    for operation in (
        lambda: target.node.authorizer.require_user(user("ada")),
        lambda: target.node.authorizer.require_admin(user("ada")),
        target.node.queries.bus_id,
    ):
        with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
            operation()
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        await target.node.membership.create_bus(TOKEN, DirectoryBuilder("eve").records[0])
    await target.migrate(export)
    assert target.node.authorizer.require_admin(user("ada"))


async def test_notified_peer_does_not_serve_until_reloaded(target: Target, export: Export) -> None:
    target.node.cache.on_record("migrations", 1)
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        target.node.cache.check_current()
    await target.migrate(export)
    target.node.cache.on_record("migrations", 2)
    target.node.cache.check_current()


TAMPERED: dict[str, tuple[str, Callable[[Export], object]]] = {
    "a record": ("is invalid", lambda export: export.alter("UPDATE entries SET value = CAST(value || 'A' AS BLOB)")),
    "a sealed key": ("is invalid", lambda export: export.alter("UPDATE attachments SET value = zeroblob(1216)")),
    "a key for somebody else": (
        "is invalid",
        lambda export: export.alter(
            "UPDATE attachments SET name = ? WHERE name = ?", user("eve").encode(), user("bob").encode()
        ),
    ),
    "membership index": (
        "membership index",
        lambda export: export.alter(
            "INSERT INTO index_entries VALUES (?, ?)", f"member/{user('eve')}/x".encode(), b"owner"
        ),
    ),
    "an unknown log": (
        "unexpected log",
        lambda export: export.alter(
            "UPDATE logs SET name = CAST('secrets' AS BLOB) WHERE name = CAST('audit/test' AS BLOB)"
        ),
    ),
}


@pytest.mark.parametrize("case", TAMPERED)
async def test_tampered_data_is_rejected_before_writing(target: Target, export: Export, case: str) -> None:
    """The attacker also updates the manifest to match."""
    reason, tamper = TAMPERED[case]
    tamper(export)
    assert reason in await rejection_message(target, export)


async def test_data_must_match_manifest(target: Target, export: Export) -> None:
    await target.send("manifest", export.manifest())
    records = export.records.read_bytes()
    for altered in (with_flipped_bit(records, len(records) - 1), records[:-4096], b""):
        with pytest.raises(ConstraintError, match="does not match the manifest"):
            await target.send("records", altered)
    assert await target.node.stored_logs() == {}
    await target.begin(export)
    with pytest.raises(ConstraintError, match="does not match the manifest"):
        await target.send("messages", FRAMES[:-1])
    assert target.messages.state.last == 0


async def test_parts_must_be_consecutive_and_within_the_size(target: Target, export: Export) -> None:
    with pytest.raises(UploadConflictError, match="offset 0"):
        await target.service.receive_part(TOKEN, "manifest", 1, b"a")
    with pytest.raises(ConstraintError, match="manifest must be uploaded first"):
        await target.service.import_file(TOKEN, "manifest", ignore_progress)
    await target.send("manifest", export.manifest())
    await target.service.receive_part(TOKEN, "records", 0, b"abc")
    for offset in (2, 4):
        with pytest.raises(UploadConflictError, match="offset 3"):
            await target.service.receive_part(TOKEN, "records", offset, b"d")
    with pytest.raises(ConstraintError, match="does not match the manifest"):
        await target.service.receive_part(TOKEN, "records", 3, export.records.read_bytes())
    await target.send("records", export.records.read_bytes())


async def test_verified_records_cannot_be_replaced(target: Target, export: Export, node: ServiceHarness) -> None:
    await target.begin(export)
    export.alter("UPDATE entries SET value = CAST(value || 'A' AS BLOB)")
    with pytest.raises(ConstraintError, match="does not match the manifest"):
        await target.send("records", export.records.read_bytes())
    await target.send("messages", export.frames)
    await target.service.finish(TOKEN, ignore_progress)
    assert (await target.node.stored_logs())["directory"] == (await node.stored_logs())["directory"]


async def test_malformed_manifest_is_rejected(target: Target, export: Export) -> None:
    lines = export.manifest().splitlines(keepends=True)
    for altered in (b"", b"{}\n", lines[0], b"".join(lines[:2]), b"".join(lines[1:]), b"".join([*lines, b"\xff\n"])):
        with pytest.raises(ConstraintError, match="is invalid"):
            await target.send("manifest", altered)


async def test_bus_must_match_manifest(target: Target, export: Export) -> None:
    export.header = export.header.model_copy(update={"bus": DirectoryBuilder("eve").bus})
    assert "another bus" in await rejection_message(target, export)


async def test_implausible_timestamp_is_rejected(target: Target, export: Export) -> None:
    """An early timestamp would allow requests to be replayed."""
    export.header = export.header.model_copy(update={"at": SIGNED_AT - MAX_CLOCK_SKEW - 1})
    assert "later than the manifest" in await rejection_message(target, export)
    export.header = export.header.model_copy(update={"at": SIGNED_AT + 10_000})
    with pytest.raises(InvalidInputError, match="clock"):
        await target.begin(export)


async def test_concurrent_bus_creation_wins(target: Target, export: Export) -> None:
    other_bus = DirectoryBuilder("eve").records[0]
    await target.send("manifest", export.manifest())
    await target.node.store.append(Append("directory", 1, other_bus))  # by a node that has not seen the migration
    with pytest.raises(ConstraintError, match="already has a bus"):
        await target.send("records", export.records.read_bytes())
    assert await stage(target) == "aborted"
    logs = await target.node.stored_logs()
    assert logs.keys() == {"directory", "migrations"}
    assert logs["directory"] == [other_bus]
    await target.node.cache.load()
    assert target.node.authorizer.require_admin(user("eve"))


async def test_second_bus_is_rejected(target: Target, export: Export, tmp_path: Path) -> None:
    await target.begin(export)
    before = await target.node.stored_logs()
    async with open_services(tmp_path / "eve.db") as other:
        await other.create_bus(DirectoryBuilder("eve"))
        other_bus = await Export.from_node(other, tmp_path / "eves.sqlite3")
    with pytest.raises(ConstraintError, match=f"the bus {export.header.bus} is being migrated to this cluster"):
        await target.begin(other_bus)
    assert await target.node.stored_logs() == before


async def test_changed_source_is_rejected(
    target: Target, export: Export, node: ServiceHarness, room: RoomBuilder, tmp_path: Path
) -> None:
    await target.begin(export)
    await node.commit("ada", room, room.sign_rotate())
    with pytest.raises(ConstraintError, match="has changed since its migration started"):
        await target.begin(await Export.from_node(node, tmp_path / "later.sqlite3"))


async def test_interrupted_migration_resumes(
    target: Target, export: Export, node: ServiceHarness, room: RoomBuilder
) -> None:
    await target.begin(export)
    log = room_log(room.id)
    first, *_ = await node.store.entries(log, 0, 1)
    keys = {name: (await node.store.attachments(log, name, 0, 1))[0].value for name in [user("ada")]}
    await target.node.store.append(Append(log, 1, first.value, keys))
    await target.migrate(export)
    assert await stage(target) == "finished"
    assert (await target.node.stored_logs())[log] == (await node.stored_logs())[log]


async def test_mismatched_import_is_never_served(
    target: Target, export: Export, node: ServiceHarness, room: RoomBuilder
) -> None:
    """The target already has a record, but without its sealed keys."""
    await target.begin(export)
    (first,) = await node.store.entries(room_log(room.id), 0, 1)
    await target.node.store.append(Append(room_log(room.id), 1, first.value))
    with pytest.raises(StorageUnavailableError, match="differs from the source"):
        await target.migrate(export)
    assert await stage(target) == "started"
    await target.node.cache.load()
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        target.node.authorizer.require_user(user("ada"))


def blob_part(room: RoomBuilder, manifest: bytes) -> BlobPart:
    return BlobPart(
        room=room.id, id=ID, size=len(DATA), owner=user("bob"), manifest=b64u(manifest), stored_at=SIGNED_AT
    )


async def test_blob_upload_is_verified_and_resumable(target: Target, export: Export, room: RoomBuilder) -> None:
    export.blobs = [blob_part(room, manifest(room))]
    await target.begin(export)
    await target.send("messages", export.frames)
    for altered in (DATA[:-1] + b"!", b"!" + DATA[1:]):
        with pytest.raises(DigestMismatchError):
            await target.service.receive_blob(TOKEN, room.id, ID, 0, altered)
        with pytest.raises(ConstraintError, match="not been migrated yet"):
            await target.service.finish(TOKEN, ignore_progress)
    await target.service.receive_blob(TOKEN, room.id, ID, 0, DATA[:5])
    upload = await target.service.upload_status(TOKEN, room.id, ID)
    assert isinstance(upload, Upload)
    assert upload.received == 5
    info = await target.service.receive_blob(TOKEN, room.id, ID, 5, DATA[5:])
    assert (
        info
        == await target.service.upload_status(TOKEN, room.id, ID)
        == BlobInfo(upload.key, len(DATA), manifest(room), SIGNED_AT)
    )
    assert await target.service.receive_blob(TOKEN, room.id, ID, 0, b"another") == info
    await target.migrate(export)


@pytest.mark.parametrize("by", ["ada", "eve"])
async def test_blob_with_wrong_manifest_is_rejected(target: Target, export: Export, room: RoomBuilder, by: str) -> None:
    export.blobs = [blob_part(room, manifest(room, by))]
    assert "invalid room, epoch or owner" in await rejection_message(target, export)
    export.blobs = [blob_part(room, manifest(room, blob=b64u(bytes(32))))]
    assert "is invalid" in await rejection_message(target, export)


async def test_steps_must_run_in_order(target: Target, export: Export) -> None:
    steps = (
        lambda: target.send("records", b""),
        lambda: target.send("messages", b""),
        lambda: target.service.upload_status(TOKEN, "a" * 26, UNKNOWN_BLOB),
        lambda: target.service.finish(TOKEN, ignore_progress),
    )
    for step in steps:
        with pytest.raises(ConstraintError, match="run it again"):
            await step()
    await target.send("manifest", export.manifest())
    for step in steps[1:]:
        with pytest.raises(ConstraintError, match="must be uploaded first"):
            await step()
    await target.begin(export)
    with pytest.raises(NotFoundError):
        await target.service.upload_status(TOKEN, "a" * 26, UNKNOWN_BLOB)
    with pytest.raises(ConstraintError, match="messages have not been migrated yet"):
        await target.service.finish(TOKEN, ignore_progress)


async def test_concurrent_finish_is_safe(target: Target, export: Export, node: ServiceHarness) -> None:
    await target.begin(export)
    await target.send("messages", export.frames)
    results = await asyncio.gather(
        *(target.service.finish(TOKEN, ignore_progress) for _ in range(3)), return_exceptions=True
    )
    assert [error for error in results if not isinstance(error, UnibusError)]
    logs = await target.node.stored_logs()
    assert len(logs.pop("migrations")) == 2
    assert logs == await node.stored_logs()


@pytest.mark.parametrize("token", ["", "wrong", TOKEN[:-1], "\udcff"])
async def test_every_step_requires_token(target: Target, export: Export, token: str) -> None:
    for step in (
        lambda: target.service.status(token),
        lambda: target.service.receive_part(token, "manifest", 0, export.manifest()),
        lambda: target.service.import_file(token, "manifest", ignore_progress),
        lambda: target.service.upload_status(token, "a" * 26, UNKNOWN_BLOB),
        lambda: target.service.receive_blob(token, "a" * 26, UNKNOWN_BLOB, 0, b""),
        lambda: target.service.finish(token, ignore_progress),
    ):
        with pytest.raises(BootstrapTokenError):
            await step()
    assert await target.node.stored_logs() == {}


async def test_existing_bus_rejects_migration(tmp_path: Path) -> None:
    async with open_target(tmp_path / "initialized", token=None) as target:
        with pytest.raises(BootstrapTokenError):
            await target.service.status(TOKEN)


async def test_sqlite_target_is_rejected(tmp_path: Path) -> None:
    async with open_target(tmp_path / "alone", shared=False) as target:
        with pytest.raises(ConstraintError, match="--store kv"):
            await target.service.status(TOKEN)

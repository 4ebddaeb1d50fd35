"""Restore rejects invalid backups with a specific error and leaves the target directory unchanged."""

import asyncio
import time
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import pytest

from tests.support.archives import Forgery, Mutation, pack_member, tar_members
from tests.support.builders import identity, user
from tests.support.bus import run_bus
from tests.support.internals import context_of, directory_of, state_of
from tests.support.snapshots import CONSUMER_ENTRY, END, archive_start, compress
from unibus._errors import BackupInvalidError, NodeOutdatedError, StartupError
from unibus.client._admin.backup import fetch_backup
from unibus.crypto import jws
from unibus.crypto.encoding import b64u, dump_json
from unibus.errors import UpgradeRequiredError
from unibus.model.backup import MANIFEST, SIGNATURE, TAR_BLOCK_BYTES, TAR_TRAILER, TYP, LogHead, member_header
from unibus.model.bodies import LogUpgrade
from unibus.model.records import room_log, write_record
from unibus.server.backup.archive import Manifest
from unibus.server.backup.restore import restore
from unibus.server.backup.verify_file import verify_backup
from unibus.server.broker.process import binary
from unibus.server.store.interface import Append


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A valid backup with a room, messages and a blob. Bob is not an admin, and eve is revoked."""
    home = tmp_path_factory.mktemp("home")

    async def create() -> None:
        async with run_bus(home / "data") as endpoint:
            await endpoint.bootstrap("bob", "eve")
            async with endpoint.connect_as("ada") as ada:
                room = await ada.create_room("ops")
                await room.add("bob")
                (home / "source").write_bytes(b"a plan")
                await room.put_blob(home / "source", "plan")
                for number in range(3):
                    await room.send(str(number))
                await ada.admin.revoke_user("eve")
                await fetch_backup(context_of(ada), home / "backup", lambda *_: None)

    asyncio.run(create())
    return home / "backup"


@pytest.fixture(scope="module")
def backup_bytes(backup: Path) -> bytes:
    return backup.read_bytes()


@pytest.fixture(params=["missing", "empty", "with a file"])
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A restore target that contains no bus."""
    target = tmp_path / "target"
    if request.param != "missing":
        target.mkdir()
    if request.param == "with a file":
        (target / "notes").write_bytes(b"kept")
    return target


def snapshot(path: Path) -> list[tuple[str, bytes]] | None:
    """Return a directory's contents, or None if it does not exist."""
    if not path.exists():
        return None
    return [(str(file), file.read_bytes() if file.is_file() else b"") for file in sorted(path.rglob("*"))]


async def restore_error(path: Path, target: Path, *, clock: Callable[[], float] = time.time) -> str:
    """Assert that the restore fails without changing `target`, and return the error message."""
    before = snapshot(target)
    with pytest.raises((BackupInvalidError, StartupError)) as exc_info:
        await restore(path, target, nats_server=None, clock=clock, progress=lambda *_: None)
    assert snapshot(target) == before
    return exc_info.value.message


async def test_valid_backup_is_restored(backup: Path, target: Path) -> None:
    before = snapshot(target) or []
    summary = await restore(backup, target, nats_server=None, clock=time.time, progress=lambda *_: None)
    assert (summary.handle, summary.rooms, summary.messages, summary.blobs) == ("ada", 1, 3, 1)
    after = dict(snapshot(target) or [])
    assert after | dict(before) == after
    top = {str(Path(name).relative_to(target)).partition("/")[0] for name in after}
    assert top - {"notes"} == {"blobs", "format-3", "lock", "nats", "unibus.sqlite3"}


async def test_flipped_bit_is_detected(backup_bytes: bytes, tmp_path: Path) -> None:
    size = len(backup_bytes)
    offsets = {
        *range(0, size, size // 40),
        size - 1,
        size - len(TAR_TRAILER) - TAR_BLOCK_BYTES,
        0,
        156,
        TAR_BLOCK_BYTES + 20,
    }
    for offset in sorted(offsets):
        altered = bytearray(backup_bytes)
        altered[offset] ^= 1
        (tmp_path / "altered").write_bytes(altered)
        error = await restore_error(tmp_path / "altered", tmp_path / "target")
        assert error.startswith(f"{tmp_path / 'altered'} is not a valid backup: ")


async def test_truncation_is_detected(backup_bytes: bytes, tmp_path: Path) -> None:
    for size in (
        0,
        1,
        TAR_BLOCK_BYTES,
        TAR_BLOCK_BYTES + 100,
        len(backup_bytes) // 2,
        len(backup_bytes) - len(TAR_TRAILER),
        len(backup_bytes) - 1,
    ):
        (tmp_path / "cut").write_bytes(backup_bytes[:size])
        error = await restore_error(tmp_path / "cut", tmp_path / "target")
        assert "truncated" in error


def symbolic_link(data: bytes) -> bytes:
    """Turn the archive's store member into a symbolic link."""
    offset = data.index(b"store.sqlite3\0")
    header = bytearray(data[offset : offset + TAR_BLOCK_BYTES])
    header[156:157], header[157:168] = b"2", b"/etc/passwd"
    header[148:156] = b" " * 8
    header[148:156] = b"%06o\0 " % sum(header)
    return data[:offset] + bytes(header) + data[offset + TAR_BLOCK_BYTES :]


def append_member(extra: bytes) -> Callable[[bytes], bytes]:
    return lambda data: data[: -len(TAR_TRAILER)] + extra + TAR_TRAILER


@pytest.mark.parametrize(
    ("edit", "message"),
    [
        (append_member(pack_member("extra", b"x")), "unexpected data after the signature"),
        (lambda data: data + b"x", "unexpected data after the signature"),
        (lambda data: data + TAR_TRAILER, "unexpected data after the signature"),
        (lambda data: pack_member("extra", b"x") + data, "expected the tar header of manifest.jsonl"),
        (lambda data: pack_member("../../escaped", b"x") + data, "expected the tar header of manifest.jsonl"),
        (
            lambda data: data.replace(b"store.sqlite3\0", b"../e.sqlite3\0\0"),
            "expected the tar header of store.sqlite3",
        ),
        (symbolic_link, "expected the tar header of store.sqlite3"),
        (lambda data: member_header(MANIFEST, 2**40) + data[TAR_BLOCK_BYTES:], "truncated"),
        (lambda data: data.replace(b'"kind":"backup"', b'"kind":"backuq"'), "malformed or unsupported line"),
        (lambda data: data.replace(b'"version":3', b'"version":2'), "format version 2, but this unibus reads only"),
        (lambda data: data.replace(b'"node":"here"', b'"node":"hers"'), "do not match the signature"),
        (
            lambda data: data[: data.index(SIGNATURE.encode() + b"\0")] + TAR_TRAILER,
            "it has no signature",
        ),
        (lambda _: b"this is no backup " * 1000, "expected the tar header of manifest.jsonl"),
        (lambda _: bytes(20 * TAR_BLOCK_BYTES), "expected the tar header of manifest.jsonl"),
    ],
)
async def test_tampered_archive_is_rejected(
    backup_bytes: bytes, tmp_path: Path, edit: Callable[[bytes], bytes], message: str
) -> None:
    (tmp_path / "altered").write_bytes(edit(backup_bytes))
    assert message in await restore_error(tmp_path / "altered", tmp_path / "target")
    assert not (tmp_path.parent / "escaped").exists()


def signed_by(name: str) -> Mutation:
    return lambda forgery: setattr(forgery, "signer", identity(name).signing)


def alter_store(*statements: str, heads: bool = True) -> Mutation:
    return lambda forgery: forgery.alter_store(*statements, heads=heads)


def alter_blob(**changes: object) -> Mutation:
    def change(forgery: Forgery) -> None:
        (original,) = forgery.blobs
        forged = original.model_copy(update=changes)
        forgery.replace_member(forged.name, forgery.data[original.name])
        forgery.blobs = [forged]

    return change


def alter_messages(**changes: object) -> Mutation:
    return lambda forgery: setattr(forgery, "messages", forgery.messages.model_copy(update=changes))


def alter_header(**changes: object) -> Mutation:
    return lambda forgery: setattr(forgery, "header", forgery.header.model_copy(update=changes))


def alter_heads(change: Callable[[list[LogHead]], list[LogHead]]) -> Mutation:
    return lambda forgery: setattr(forgery, "heads", change(forgery.heads))


def add_mismatched_blob(forgery: Forgery) -> None:
    """Add a second blob ID that has the first blob's bytes."""
    (original,) = forgery.blobs
    forgery.blobs = [original, original.model_copy(update={"id": b64u(bytes(32))})]
    forgery.replace_member(forgery.blobs[1].name, forgery.data[original.name])


def plant_consumer(forgery: Forgery) -> None:
    snapshot = compress(archive_start(forgery.messages.last, consumer_count=1) + CONSUMER_ENTRY + END)
    forgery.replace_member("stream.snapshot", snapshot)


OTHER_ID = b64u(bytes(32))


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (signed_by("bob"), "not signed by an admin"),
        (signed_by("eve"), "not signed by an admin"),
        (signed_by("stranger"), "not signed by an admin"),
        (lambda forgery: setattr(forgery, "bus", OTHER_ID), "signed for another bus"),
        (alter_header(bus=OTHER_ID), "another bus"),
        (alter_heads(lambda original: original[:-1]), "the head of the log"),
        (
            alter_heads(lambda original: [*original, LogHead(log="zoo", sequence=1, hash=OTHER_ID)]),
            "'zoo' is listed in the manifest but missing",
        ),
        (
            alter_heads(lambda original: [head.model_copy(update={"hash": OTHER_ID}) for head in original]),
            "the head of the log",
        ),
        (alter_heads(lambda original: original[::-1]), "the head of the log"),
        (
            alter_store("DELETE FROM entries WHERE log = :directory AND position = 13", heads=False),
            "the head of the log 'directory' does not match the manifest",
        ),
        (alter_store("DELETE FROM entries WHERE log = :directory AND position = 2"), "the log 'directory' is invalid"),
        (
            alter_store(
                "UPDATE entries SET position = 99 WHERE log = :directory AND position = 2",
                "UPDATE entries SET position = 2 WHERE log = :directory AND position = 3",
                "UPDATE entries SET position = 3 WHERE log = :directory AND position = 99",
            ),
            "the log 'directory' is invalid",
        ),
        (
            alter_store("UPDATE entries SET value = CAST(value || 'A' AS BLOB) WHERE log = :room AND position = 2"),
            "is invalid",
        ),
        (alter_store("UPDATE attachments SET value = randomblob(length(value)) WHERE position = 1"), "is invalid"),
        (alter_store("DELETE FROM attachments WHERE position = 2"), "sealed keys"),
        (
            alter_store(
                "INSERT INTO attachments SELECT log, CAST('UNOBODY' AS BLOB), position, value FROM attachments "
                "WHERE position = 1"
            ),
            "sealed keys",
        ),
        (
            alter_store("INSERT INTO attachments VALUES (:directory, CAST('x' AS BLOB), 1, CAST('x' AS BLOB))"),
            "unexpected sealed keys",
        ),
        (
            alter_store(
                "INSERT INTO index_entries "
                "VALUES (CAST('member/UEVE' || substr(:name, 5) AS BLOB), CAST('owner' AS BLOB))"
            ),
            "membership index",
        ),
        (alter_store("UPDATE index_entries SET value = CAST('reader' AS BLOB)"), "membership index"),
        (alter_store("DELETE FROM index_entries"), "membership index"),
        (
            alter_store(
                "INSERT INTO logs (name) VALUES (CAST('zoo' AS BLOB))",
                "INSERT INTO entries SELECT id, 2, CAST('{}' AS BLOB) FROM logs ORDER BY id DESC LIMIT 1",
            ),
            "the log 'zoo' has gaps",
        ),
        (
            alter_store("UPDATE entries SET value = CAST('{}' AS BLOB) WHERE log = :audit AND position = 1"),
            "is invalid",
        ),
        (
            alter_store(
                "UPDATE entries SET position = position + 1 WHERE log = :audit AND position = "
                "(SELECT max(position) FROM entries WHERE log = :audit)"
            ),
            "has gaps",
        ),
        (alter_store("INSERT INTO claims VALUES (CAST('nonce/x' AS BLOB), 1)", heads=False), "unexpected schema"),
        (alter_store("CREATE TABLE more (x)", heads=False), "unexpected schema"),
        (
            alter_store("CREATE TRIGGER more AFTER INSERT ON index_entries BEGIN DELETE FROM claims; END", heads=False),
            "unexpected schema",
        ),
        (alter_store("PRAGMA application_id = 1", heads=False), "unexpected schema"),
        (lambda forgery: forgery.replace_member("store.sqlite3", b"no database " * 1000), "its store is damaged"),
        (lambda forgery: forgery.replace_member("store.sqlite3", b""), "unexpected schema"),
        (lambda forgery: forgery.replace_member("stream.snapshot", b"no snapshot"), "cannot read the message snapshot"),
        (lambda forgery: forgery.replace_member("stream.snapshot", b""), "cannot read the message snapshot"),
        (plant_consumer, "contains a consumer"),
        (alter_messages(bytes=1), "expands to more than its declared size"),
        (alter_messages(messages=0), "snapshot does not match the manifest"),
        (alter_messages(first=2), "snapshot does not match the manifest"),
        (alter_messages(last=99), "snapshot does not match the manifest"),
        (alter_blob(owner=user("bob")), "invalid room, epoch or owner"),
        (alter_blob(room="a" * 26), "invalid room, epoch or owner"),
        (alter_blob(id=OTHER_ID), "was altered"),
        (alter_blob(manifest=b64u(bytes(300))), "is invalid"),
        (alter_blob(room="../../../../../../tmp/escape"), "malformed or unsupported line"),
        (alter_blob(id="../" + "A" * 40), "malformed or unsupported line"),
        (add_mismatched_blob, "was altered"),
        (lambda forgery: forgery.blobs.clear(), ""),
    ],
)
async def test_signed_forgery_is_rejected(backup: Path, tmp_path: Path, change: Mutation, message: str) -> None:
    forgery = Forgery(backup, tmp_path)
    change(forgery)
    path = forgery.write(tmp_path / "forged")
    if not message:  # omitting blobs is valid, because an admin may delete them
        assert (await restore(path, tmp_path / "target", nats_server=None, clock=time.time, progress=print)).blobs == 0
        return
    assert message in await restore_error(path, tmp_path / "target")
    assert (await verify_backup(path, progress=lambda *_: None)).damage


async def test_clock_behind_the_backup_is_rejected(backup: Path, target: Path) -> None:
    assert "clock is behind" in await restore_error(backup, target, clock=lambda: time.time() - 3600)


def rewrite(backup: Path, path: Path, old: bytes, new: bytes, **signature_members: object) -> None:
    """Write a validly signed copy of `backup`, with changes to its manifest and its signature."""
    members = tar_members(backup)
    members[MANIFEST] = members[MANIFEST].replace(old, new)
    body = b"".join(pack_member(name, data) for name, data in members.items() if name != SIGNATURE)
    payload = {"v": 1, "bus": Forgery(backup, path.parent).bus, "at": 1, "sha256": b64u(sha256(body).digest())}
    signature = jws.sign(identity("ada").signing, TYP, dump_json(payload | signature_members))
    path.write_bytes(body + pack_member(SIGNATURE, signature) + TAR_TRAILER)


async def test_unknown_members_are_ignored(backup: Path, tmp_path: Path) -> None:
    rewrite(backup, tmp_path / "newer", b'"kind":', b'"later":[1],"kind":', later=[1])
    summary = await restore(tmp_path / "newer", tmp_path / "target", nats_server=None, clock=time.time, progress=print)
    assert (summary.rooms, summary.messages, summary.blobs) == (1, 3, 1)


@pytest.mark.parametrize("marker", ["format version 4", "signature version 2", "store schema 99"])
async def test_newer_backup_is_not_called_invalid(backup: Path, tmp_path: Path, marker: str) -> None:
    path = tmp_path / "newer"
    if marker.startswith("format"):
        rewrite(backup, path, b'"version":3', b'"version":4')
    elif marker.startswith("signature"):
        rewrite(backup, path, b"", b"", v=2)
    else:
        forgery = Forgery(backup, tmp_path)
        forgery.alter_store("CREATE TABLE later (x)", "PRAGMA user_version = 99", heads=False)
        forgery.write(path)
    message = rf"^a newer unibus wrote this backup \({marker}\): upgrade unibus on this machine$"
    with pytest.raises(UpgradeRequiredError, match=message):
        await restore(path, tmp_path / "target", nats_server=None, clock=time.time, progress=lambda *_: None)
    assert not (tmp_path / "target").exists()
    with pytest.raises(UpgradeRequiredError, match=message):
        await verify_backup(path, progress=lambda *_: None)


async def test_nats_server_version_is_recorded_but_not_digested(backup: Path, tmp_path: Path) -> None:
    """A node of 0.1.0 ignores the version, and must be able to resume the same import."""
    member = f',"nats_server":"{await binary.check_version(binary.find(None))}"'.encode()
    manifest = tar_members(backup)[MANIFEST]
    assert member in manifest
    (tmp_path / "with").write_bytes(manifest)
    (tmp_path / "without").write_bytes(manifest.replace(member, b""))
    assert Manifest(tmp_path / "with").digest() == Manifest(tmp_path / "without").digest()


async def test_node_does_not_call_an_upgraded_room_damaged(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data") as endpoint:
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room, key, body = await ada.create_room("ops"), identity("ada").signing, LogUpgrade(level=2)
            log, now = room_log(room.id), int(time.time())
            upgrade = write_record(
                key, ada.id, log, state_of(room).head, body, at=now, directory=directory_of(ada).head
            )
            await endpoint.node.state.store.append(
                Append(log, None, upgrade), Append(log, None, b"no record of level 1")
            )
            with pytest.raises(NodeOutdatedError, match="upgrade this node"):
                await fetch_backup(context_of(ada), tmp_path / "backup", lambda *_: None)
        assert endpoint.node.state.damage.summary is None

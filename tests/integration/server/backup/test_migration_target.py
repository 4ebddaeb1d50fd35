"""The target side of a migration: verification, resumption and conflicts."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from tests.integration.server.backup.migration_harness import ENDED, FRAMES, HELD, NO_BLOB, Place, Sent, blocks, place
from tests.integration.server.services.running import TOKEN, Node, running
from tests.integration.server.services.sample_blob import DATA, ID, manifest
from tests.support.builders import AT, RoomStory, Story, flipped, user
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import WINDOW
from unibus.errors import (
    BootstrapTokenError,
    ConstraintError,
    DigestMismatchError,
    InvalidInputError,
    NotFoundError,
    StorageUnavailableError,
    UnibusError,
)
from unibus.model.backup import StoredBlob
from unibus.model.records import room_log
from unibus.server.services.migration_log import last_move
from unibus.server.store.blobs.interface import Held, Upload
from unibus.server.store.interface import Append


@pytest.fixture
async def sent(node: Node, room: RoomStory, tmp_path: Path) -> Sent:
    """An exported bus with one room of three members."""
    assert room.id
    return await Sent.of(node, tmp_path / "sent.sqlite3")


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[Place]:
    async with place(tmp_path / "here") as here:
        yield here


async def stage(here: Place) -> str:
    _, move = await last_move(here.node.store)
    return move.stage if move is not None else "none"


async def refusal(here: Place, sent: Sent) -> str:
    """Assert that the migration is rejected before anything is stored, and return the error message."""
    with pytest.raises(ConstraintError) as caught:
        await here.begin(sent)
    assert await here.node.written() == {}
    return caught.value.message


async def test_all_of_it_is_there_and_nothing_else(here: Place, sent: Sent, node: Node, room: RoomStory) -> None:
    await here.take(sent)
    written = await here.node.written()
    assert json.loads(written.pop("moves")[-1])["stage"] == "finished"
    assert written == await node.written()
    log = room_log(room.id)
    for name in map(user, ("ada", "bob", "rex")):
        assert await here.node.store.attachments(log, name, 0, 9) == await node.store.attachments(log, name, 0, 9)
        assert await here.node.gate.rooms(name, "", 9) == [room.id]
    assert await here.node.store.marks("", "", 99) == await node.store.marks("", "", 99)
    assert here.messages.state == HELD
    assert not (here.node.store._path.parent / "moving").exists()  # noqa: SLF001 - the interface does not expose the path


async def test_each_trail_keeps_its_own_entries(here: Place, sent: Sent, node: Node) -> None:
    """The source and target nodes have the same name."""
    with pytest.raises(BootstrapTokenError):
        here.moving.check("wrong")
    await here.take(sent)
    brought = await here.node.store.entries(f"audit/test@{sent.header.bus[:8]}", 0, 999)
    assert brought == await node.store.entries("audit/test", 0, 999)
    own = await here.node.audit.read(0, 9)
    assert [(entry.action, entry.outcome) for entry in own] == [("bus.move", "refused"), ("bus.move", "ok")]


async def test_no_request_from_before_is_good_and_invites_are(here: Place, sent: Sent) -> None:
    await here.take(sent)
    assert here.node.books.floor == ENDED + WINDOW
    assert here.node.books.restored == 0


async def test_a_bus_that_was_moved_can_be_moved_again(here: Place, sent: Sent, node: Node, tmp_path: Path) -> None:
    await here.take(sent)
    again = await Sent.of(here.node, tmp_path / "again.sqlite3")
    async with place(tmp_path / "there") as there:
        await there.take(again)
        written = await there.node.written()
        assert len(written.pop("moves")) == 2
        assert written == await node.written()
        assert f"audit/test@{sent.header.bus[:8]}@{sent.header.bus[:8]}" in await there.node.store.logs("audit/", "", 9)


async def test_nobody_is_served_between_the_beginning_and_the_end(here: Place, sent: Sent) -> None:
    await here.begin(sent)
    for ask in (
        lambda: here.node.gate.user(user("ada")),
        lambda: here.node.gate.admin(user("ada")),
        here.node.reading.bus_id,
    ):
        with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
            ask()
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        await here.node.membership.found(TOKEN, Story("eve").records[0])
    await here.take(sent)
    assert here.node.gate.admin(user("ada"))


async def test_a_node_that_only_hears_of_it_serves_nobody_before_it_has_read_on(here: Place, sent: Sent) -> None:
    here.node.books.heard("moves", 1)
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        here.node.books.check_current()
    await here.take(sent)
    here.node.books.heard("moves", 2)
    here.node.books.check_current()


TAMPERED: dict[str, tuple[str, Callable[[Sent], object]]] = {
    "a record": ("is invalid", lambda sent: sent.alter("UPDATE entries SET value = CAST(value || 'A' AS BLOB)")),
    "a sealed key": ("is invalid", lambda sent: sent.alter("UPDATE attachments SET value = zeroblob(1216)")),
    "a key for somebody else": (
        "is invalid",
        lambda sent: sent.alter(
            "UPDATE attachments SET name = ? WHERE name = ?", user("eve").encode(), user("bob").encode()
        ),
    ),
    "membership index": (
        "membership index",
        lambda sent: sent.alter("INSERT INTO marks VALUES (?, ?)", f"member/{user('eve')}/x".encode(), b"owner"),
    ),
    "an unknown log": (
        "unexpected log",
        lambda sent: sent.alter(
            "UPDATE logs SET name = CAST('secrets' AS BLOB) WHERE name = CAST('audit/test' AS BLOB)"
        ),
    ),
}


@pytest.mark.parametrize("what", TAMPERED)
async def test_what_was_tampered_with_is_refused_before_anything_is_written(here: Place, sent: Sent, what: str) -> None:
    """The attacker also updates the manifest to match."""
    reason, tamper = TAMPERED[what]
    tamper(sent)
    assert reason in await refusal(here, sent)


async def test_what_arrives_otherwise_than_the_manifest_says_is_refused(here: Place, sent: Sent) -> None:
    await here.moving.take_manifest(TOKEN, blocks(sent.manifest()))
    records = sent.records.read_bytes()
    for altered in (flipped(records, len(records) - 1), records[:-4096], b""):
        with pytest.raises(ConstraintError, match="does not match the manifest"):
            await here.moving.take_records(TOKEN, blocks(altered))
    assert await here.node.written() == {}
    await here.begin(sent)
    with pytest.raises(ConstraintError, match="does not match the manifest"):
        await here.moving.take_messages(TOKEN, blocks(FRAMES[:-1]))
    assert here.messages.state.last == 0


async def test_what_is_no_manifest_is_refused(here: Place, sent: Sent) -> None:
    lines = sent.manifest().splitlines(keepends=True)
    for altered in (b"", b"{}\n", lines[0], b"".join(lines[:2]), b"".join(lines[1:]), b"".join([*lines, b"\xff\n"])):
        with pytest.raises(ConstraintError, match="is invalid"):
            await here.moving.take_manifest(TOKEN, blocks(altered))


async def test_another_bus_than_the_manifest_names_is_refused(here: Place, sent: Sent) -> None:
    sent.header = sent.header.model_copy(update={"bus": Story("eve").bus})
    assert "another bus" in await refusal(here, sent)


async def test_a_time_that_cannot_be_is_refused(here: Place, sent: Sent) -> None:
    """An early timestamp would allow requests to be replayed."""
    sent.header = sent.header.model_copy(update={"at": AT - WINDOW - 1})
    assert "later than the manifest" in await refusal(here, sent)
    sent.header = sent.header.model_copy(update={"at": AT + 10_000})
    with pytest.raises(InvalidInputError, match="clock"):
        await here.begin(sent)


async def test_of_a_founder_and_a_move_one_wins(here: Place, sent: Sent) -> None:
    eves = Story("eve").records[0]
    await here.moving.take_manifest(TOKEN, blocks(sent.manifest()))
    await here.node.store.append(Append("directory", 1, eves))  # by a node that has not seen the migration
    with pytest.raises(ConstraintError, match="already has a bus"):
        await here.moving.take_records(TOKEN, blocks(sent.records.read_bytes()))
    assert await stage(here) == "dropped"
    written = await here.node.written()
    assert written.keys() == {"directory", "moves"}
    assert written["directory"] == [eves]
    await here.node.books.load()
    assert here.node.gate.admin(user("eve"))


async def test_another_bus_is_not_mixed_in(here: Place, sent: Sent, tmp_path: Path) -> None:
    await here.begin(sent)
    before = await here.node.written()
    async with running(tmp_path / "eve.db") as other:
        await other.found(Story("eve"))
        eves = await Sent.of(other, tmp_path / "eves.sqlite3")
    with pytest.raises(ConstraintError, match=f"the bus {sent.header.bus} is being migrated to this cluster"):
        await here.begin(eves)
    assert await here.node.written() == before


async def test_a_bus_that_went_on_meanwhile_is_refused(
    here: Place, sent: Sent, node: Node, room: RoomStory, tmp_path: Path
) -> None:
    await here.begin(sent)
    await node.take("ada", room, room.rotation())
    with pytest.raises(ConstraintError, match="has changed since its migration started"):
        await here.begin(await Sent.of(node, tmp_path / "later.sqlite3"))


async def test_a_move_that_was_broken_off_goes_on(here: Place, sent: Sent, node: Node, room: RoomStory) -> None:
    await here.begin(sent)
    log = room_log(room.id)
    first, *_ = await node.store.entries(log, 0, 1)
    keys = {name: (await node.store.attachments(log, name, 0, 1))[0].value for name in [user("ada")]}
    await here.node.store.append(Append(log, 1, first.value, keys))
    await here.take(sent)
    assert await stage(here) == "finished"
    assert (await here.node.written())[log] == (await node.written())[log]


async def test_what_is_here_otherwise_than_it_was_sent_never_becomes_the_bus(
    here: Place, sent: Sent, node: Node, room: RoomStory
) -> None:
    """The target already has a record, but without its sealed keys."""
    await here.begin(sent)
    (first,) = await node.store.entries(room_log(room.id), 0, 1)
    await here.node.store.append(Append(room_log(room.id), 1, first.value))
    with pytest.raises(StorageUnavailableError, match="differs from the source"):
        await here.take(sent)
    assert await stage(here) == "begun"
    await here.node.books.load()
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        here.node.gate.user(user("ada"))


def blob_of(room: RoomStory, note: bytes) -> StoredBlob:
    return StoredBlob(room=room.id, id=ID, size=len(DATA), owner=user("bob"), note=b64u(note), stored_at=AT)


async def test_a_blob_is_here_once_all_of_it_is(here: Place, sent: Sent, room: RoomStory) -> None:
    sent.blobs = [blob_of(room, manifest(room))]
    await here.begin(sent)
    await here.moving.take_messages(TOKEN, blocks(sent.frames))
    for altered in (DATA[:-1] + b"!", b"!" + DATA[1:]):
        with pytest.raises(DigestMismatchError):
            await here.moving.receive(TOKEN, room.id, ID, 0, blocks(altered))
        with pytest.raises(ConstraintError, match="not been migrated yet"):
            await here.moving.finish(TOKEN)
    await here.moving.receive(TOKEN, room.id, ID, 0, blocks(DATA[:5]))
    begun = await here.moving.upload(TOKEN, room.id, ID)
    assert isinstance(begun, Upload)
    assert begun.received == 5
    held = await here.moving.receive(TOKEN, room.id, ID, 5, blocks(DATA[5:]))
    assert held == await here.moving.upload(TOKEN, room.id, ID) == Held(begun.place, len(DATA), manifest(room), AT)
    assert await here.moving.receive(TOKEN, room.id, ID, 0, blocks(b"another")) == held
    await here.take(sent)


@pytest.mark.parametrize("by", ["ada", "eve"])
async def test_a_blob_that_is_not_its_owners_is_refused(here: Place, sent: Sent, room: RoomStory, by: str) -> None:
    sent.blobs = [blob_of(room, manifest(room, by))]
    assert "invalid room, epoch or owner" in await refusal(here, sent)
    sent.blobs = [blob_of(room, manifest(room, blob=b64u(bytes(32))))]
    assert "is invalid" in await refusal(here, sent)


async def test_the_records_come_first_and_the_end_last(here: Place, sent: Sent) -> None:
    steps = (
        lambda: here.moving.take_records(TOKEN, blocks(b"")),
        lambda: here.moving.take_messages(TOKEN, blocks(b"")),
        lambda: here.moving.upload(TOKEN, "a" * 26, NO_BLOB),
        lambda: here.moving.finish(TOKEN),
    )
    for step in steps:
        with pytest.raises(ConstraintError, match="run it again"):
            await step()
    await here.moving.take_manifest(TOKEN, blocks(sent.manifest()))
    for step in steps[1:]:
        with pytest.raises(ConstraintError, match="must be uploaded first"):
            await step()
    await here.begin(sent)
    with pytest.raises(NotFoundError):
        await here.moving.upload(TOKEN, "a" * 26, NO_BLOB)
    with pytest.raises(ConstraintError, match="messages have not been migrated yet"):
        await here.moving.finish(TOKEN)


async def test_two_that_send_the_same_do_no_harm(here: Place, sent: Sent, node: Node) -> None:
    await here.begin(sent)
    await here.moving.take_messages(TOKEN, blocks(sent.frames))
    done = await asyncio.gather(*(here.moving.finish(TOKEN) for _ in range(3)), return_exceptions=True)
    assert [error for error in done if not isinstance(error, UnibusError)]
    written = await here.node.written()
    assert len(written.pop("moves")) == 2
    assert written == await node.written()


@pytest.mark.parametrize("token", ["", "wrong", TOKEN[:-1], "\udcff"])
async def test_without_the_token_nothing_is_told_or_taken(here: Place, sent: Sent, token: str) -> None:
    for step in (
        lambda: here.moving.look(token),
        lambda: here.moving.take_manifest(token, blocks(sent.manifest())),
        lambda: here.moving.take_records(token, blocks(b"")),
        lambda: here.moving.upload(token, "a" * 26, NO_BLOB),
        lambda: here.moving.receive(token, "a" * 26, NO_BLOB, 0, blocks(b"")),
        lambda: here.moving.take_messages(token, blocks(b"")),
        lambda: here.moving.finish(token),
    ):
        with pytest.raises(BootstrapTokenError):
            await step()
    assert await here.node.written() == {}


async def test_a_bus_that_is_there_has_no_token(tmp_path: Path) -> None:
    async with place(tmp_path / "founded", token=None) as founded:
        with pytest.raises(BootstrapTokenError):
            await founded.moving.look(TOKEN)


async def test_a_node_on_sqlite_takes_no_bus_in(tmp_path: Path) -> None:
    async with place(tmp_path / "alone", shared=False) as alone:
        with pytest.raises(ConstraintError, match="--store kv"):
            await alone.moving.look(TOKEN)

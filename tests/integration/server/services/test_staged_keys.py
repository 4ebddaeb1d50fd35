"""Sealed keys that are uploaded in batches: who may stage them, limits, and the final append."""

import asyncio
from collections.abc import Mapping

import pytest

from tests.integration.server.services.harness import ServiceHarness
from tests.support.builders import DirectoryBuilder, RoomBuilder, SignedChange, fake_sealed_keys, user
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    HeadConflictError,
    InvalidInputError,
    NotFoundError,
    RateLimitedError,
)
from unibus.model.records import read_record, room_log
from unibus.server.services.staged_keys import MAX_KEYS, MAX_KEYS_PER_USER, StagedKeys


def keys_for(*names: str) -> dict[str, bytes]:
    return fake_sealed_keys(map(user, names))


async def stage(node: ServiceHarness, by: str, room: RoomBuilder, raw: bytes, keys: Mapping[str, bytes]) -> None:
    await node.membership.stage_keys(user(by), room.id, raw, keys)


async def test_append_stores_all_batches(node: ServiceHarness, room: RoomBuilder) -> None:
    raw, before = room.sign_rotate().raw, await node.stored_logs()
    for name in ("ada", "bob", "ada"):
        await stage(node, "ada", room, raw, keys_for(name))
    assert await node.stored_logs() == before
    head = await node.submit("ada", room, SignedChange(raw, keys_for("rex")))
    for name, key in keys_for("ada", "bob", "rex").items():
        assert (await node.store.attachments(room_log(room.id), name, head.sequence - 1, 1))[0].value == key
    await stage(node, "ada", room, raw, keys_for("ada"))  # a retry after a lost response
    assert await node.submit("ada", room, SignedChange(raw, keys_for("rex"))) == head


async def test_staged_keys_must_match_the_digest(node: ServiceHarness, room: RoomBuilder) -> None:
    raw = room.sign_rotate().raw
    await stage(node, "ada", room, raw, {user("bob"): bytes(SEALED_BYTES)})
    with pytest.raises(ConstraintError, match="digest"):
        await node.submit("ada", room, SignedChange(raw, keys_for("ada", "rex")))


async def test_staging_requires_the_right_to_append(node: ServiceHarness, room: RoomBuilder) -> None:
    stale = room.sign_remove("rex")
    await node.commit("ada", room, room.sign_rotate())
    for by, change, error in (
        ("bob", room.sign_rotate(by="ada"), ForbiddenError),
        ("bob", room.sign_remove("rex", by="bob"), ForbiddenError),
        ("eve", room.sign_rotate(by="eve"), NotFoundError),
        ("ada", stale, HeadConflictError),
    ):
        with pytest.raises(error):
            await stage(node, by, room, change.raw, keys_for("ada"))


async def test_only_keys_for_recipients_are_staged(node: ServiceHarness, room: RoomBuilder) -> None:
    raw = room.sign_remove("rex").raw
    for keys in (keys_for(), keys_for("rex"), keys_for("ada", "eve")):
        with pytest.raises(ConstraintError, match="recipients"):
            await stage(node, "ada", room, raw, keys)
    with pytest.raises(InvalidInputError, match="bytes"):
        await stage(node, "ada", room, raw, {user("ada"): bytes(SEALED_BYTES + 1)})


async def test_space_is_limited_until_the_log_grows(room: RoomBuilder) -> None:
    staged, keys = StagedKeys(), keys_for("ada")
    *records, last = (read_record(room.sign_rotate(by=str(n)).raw) for n in range(MAX_KEYS // MAX_KEYS_PER_USER + 1))
    for record in records:
        staged.add(record, keys, MAX_KEYS_PER_USER)
    with pytest.raises(RateLimitedError, match="you have"):
        staged.add(read_record(room.sign_remove("rex", by="0").raw), keys, 1)
    staged.discard(last.log, last.sequence - 1)
    staged.discard("room/other", last.sequence)
    with pytest.raises(RateLimitedError, match="the node has"):
        staged.add(last, keys, 1)
    staged.add(records[0], keys_for("bob"), MAX_KEYS_PER_USER)  # its space is reserved
    assert staged.get(records[0]) == keys_for("ada", "bob")
    staged.discard(last.log, last.sequence)
    staged.add(last, keys, MAX_KEYS_PER_USER)


async def test_abandoned_keys_expire() -> None:
    staged, record = StagedKeys(idle_timeout=0.01), read_record(RoomBuilder(DirectoryBuilder()).sign_rotate().raw)
    staged.add(record, keys_for("ada"), 1)
    assert staged.get(record)
    await asyncio.sleep(0.02)
    assert not staged.get(record)

"""Two users always meet in the same direct room."""

import asyncio
import shutil
from contextlib import aclosing
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.direct_rooms import write_at_once
from tests.support.internals import context_of, directory_of
from unibus import Profile
from unibus.client._config.identity_file import save_identity, state_path
from unibus.client.setup.rollback import accept_rollback
from unibus.crypto.encoding import b64u
from unibus.errors import ConstraintError, LimitReachedError, NotFoundError, VerificationError
from unibus.model.records import room_id

FIRST_SALT = b64u(bytes(16))


@pytest.mark.parametrize("name", ["ada", "cyd"], ids=["admin", "member"])
async def test_simultaneous_first_messages(endpoint: BusEndpoint, name: str) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as(name) as one, endpoint.connect_as(name) as two, endpoint.connect_as("bob") as bob:
        await write_at_once([one, two, bob], rounds=3)


async def test_leaving_or_declining_starts_a_new_room(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("bob") as bob, endpoint.connect_as("cyd") as cyd:
        declined = await bob.direct("cyd")
        await cyd.decline("@bob")
        left = await bob.direct("cyd")
        assert (await bob.room("@cyd")).id == left.id != declined.id
        await left.leave()  # before cyd has answered
        current = await cyd.direct("bob")
        assert (await bob.direct("cyd")).id == (await bob.room("@cyd")).id == current.id != left.id


async def test_an_admins_direct_room_needs_no_consent(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        assert await bob.rooms() == []
        async with aclosing(bob.events()) as events, asyncio.timeout(TIMEOUT):
            room = await ada.direct("bob")
            await anext(event async for event in events if (event.kind, event.handle) == ("added", "bob"))
        assert (await bob.room("@ada")).id == room.id


async def test_a_third_user_can_neither_take_nor_probe_the_id(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd", "mallory")
    async with endpoint.connect_as("bob") as bob, endpoint.connect_as("mallory") as mallory:
        context, target = context_of(mallory), room_id(bob.id, bob.user_id, FIRST_SALT, "@bob,cyd")
        _, change = context.writer.signer().create_room(directory_of(mallory), "@bob,cyd", "shared", FIRST_SALT)

        async def probe() -> tuple[str, str]:
            with pytest.raises(ConstraintError) as creating:
                await context.api.append(change.log, change.record, change.sealed)
            with pytest.raises(NotFoundError) as reading:
                await context.api.get_records(change.log, 0)
            return creating.value.message, reading.value.message

        before = await probe()
        assert (await bob.direct("cyd")).id == target
        assert await probe() == before


async def test_direct_rooms_count_as_invitations(endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.server.services.records.membership.MAX_INVITATIONS", 1)
    await endpoint.bootstrap("bob", "mallory")
    async with endpoint.connect_as("mallory") as mallory:
        await (await mallory.direct("bob")).leave()
        with pytest.raises(LimitReachedError, match="unanswered invitations"):
            await mallory.direct("bob")


async def test_room_lost_in_a_restore_is_reused(node: RunningBus, data_dir: Path, tmp_path: Path) -> None:
    save_identity(identity("bob"), key := tmp_path / "bob.nk")
    daemon = await node.launch()
    await node.bootstrap("bob", "cyd")
    await daemon.stop()
    shutil.copytree(data_dir, tmp_path / "older")

    daemon = await node.launch()
    async with node.connect_as("bob", state_path(key)) as bob:
        await (lost := await bob.direct("cyd")).send("lost")
        assert len(await lost.history(5)) == 1
    await daemon.stop()
    shutil.rmtree(data_dir)
    (tmp_path / "older").rename(data_dir)

    await node.launch()
    async with node.connect_as("cyd") as cyd, node.connect_as("bob", state_path(key)) as bob:
        await (await cyd.direct("bob")).send("new")
        with pytest.raises(VerificationError):
            await bob.direct("cyd")
    assert await accept_rollback(lambda _: asyncio.sleep(0, result=True), profile=Profile("bob", node.url, key))
    async with node.connect_as("bob", state_path(key)) as bob:
        room = await bob.direct("cyd")
        await room.send("reply")
        assert (room.id, [message.text for message in await room.history(5)]) == (lost.id, ["new", "reply"])

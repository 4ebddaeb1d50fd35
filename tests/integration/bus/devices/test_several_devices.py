"""What a user's devices learn about each other, and how requests reach them."""

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from tests.integration.bus.signals.listeners import listen_for_signals, serve_requests
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, tail
from tests.support.devices import Theft, before_each_append, random_identity
from tests.support.internals import context_of, directory_of, state_of
from unibus import Client, connect
from unibus.admin import new_recovery_code
from unibus.client._state.trust_store import TrustStore
from unibus.errors import ReplyTimeoutError, RequestDeclinedError

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.changes_bus]


async def test_new_devices_are_reported_until_confirmed_or_revoked(
    bus: RunningBus, theft: Theft, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    identity, state = context_of(theft.owner).identity, tmp_path / "state"
    async with connect(bus.url, identity, state=state) as owner:
        await owner.devices.add("own", random_identity())
    await theft.thief.devices.add("spare", random_identity())
    await theft.thief.devices.set_recovery_code(new_recovery_code())

    async def read_warnings() -> list[str]:
        caplog.clear()
        async with connect(bus.url, identity, state=state) as client:
            await client.devices.list()
        return [text.partition(" was added to your user by ")[0] for text in caplog.messages]

    assert await read_warnings() == await read_warnings() == ["the device 'spare'", "a recovery code"]
    async with connect(bus.url, identity, state=state) as owner:
        await owner.devices.confirm(owner.devices.unconfirmed[1].id)
        await owner.devices.revoke("spare")
    assert await read_warnings() == []
    state.unlink()
    assert await read_warnings() == ["the device 'own'", "the device 'spare'", "a recovery code"]


async def test_device_is_known_to_other_processes_before_it_is_added(
    bus: RunningBus, theft: Theft, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So a crash after sending the record causes no false alarm."""
    new, state = random_identity(), tmp_path / "state"
    known: list[bool] = []

    async def read_state_file() -> None:
        known.append(new.device.nkey in TrustStore(state).known_devices)

    async with connect(bus.url, context_of(theft.owner).identity, state=state) as owner:
        before_each_append(owner, read_state_file, monkeypatch)
        await owner.devices.add("own", new)
    assert known == [True]


async def test_events_report_only_the_users_own_devices(admin: Client, theft: Theft) -> None:
    async with aclosing(theft.owner.events(devices=True)) as events, asyncio.timeout(TIMEOUT):
        first = asyncio.ensure_future(anext(events))
        await admin.devices.add("unrelated", random_identity())
        await theft.thief.devices.add("spare", random_identity())
        await admin.devices.lock(theft.handle, keep=["first", "second"])
        received = [await first, await anext(events)]
    assert [(event.kind, event.device_name, event.actor) for event in received] == [
        ("device_added", "spare", theft.handle),
        ("device_revoked", "spare", "ada"),
    ]


@pytest.mark.parametrize("is_known", [False, True], ids=["read afterwards", "read before"])
async def test_revoked_devices_idempotency_key_suppresses_nothing(theft: Theft, is_known: bool) -> None:
    planted = await theft.thief_room.send("planted", idempotency_key="alarm")
    if is_known:
        await theft.owner_room.idempotent_sender().load()
    await theft.revoke()
    assert await theft.owner_room.send("real", idempotency_key="alarm") > planted
    assert [message.text for message in await theft.admin_room.history(2)] == ["planted", "real"]


async def test_running_device_replaces_the_key_after_a_lock(admin: Client, theft: Theft) -> None:
    async with tail(theft.owner_room) as reader:
        await theft.admin_room.send("before")
        await reader.wait_for(1)
        await admin.devices.lock(theft.handle, keep=["second"])
        async with asyncio.timeout(TIMEOUT):
            while theft.owner.user_id in directory_of(admin).exposed:
                await admin.users()
                await asyncio.sleep(0.02)
        await theft.admin_room.send("after")
        assert await reader.wait_for(2) == ["before", "after"]
    assert state_of(theft.admin_room).epoch.number == 2


async def test_requests_work_both_ways_across_a_rekey(admin: Client, theft: Theft) -> None:
    async def exchange() -> None:
        for server, caller, handle in (
            (theft.owner_room, theft.admin_room, theft.handle),
            (theft.admin_room, theft.owner_room, "ada"),
        ):
            async with serve_requests(server):
                assert await caller.request(handle, "ping", timeout=TIMEOUT) == b"PING"

    await exchange()
    await theft.revoke()
    await admin.room(theft.admin_room.id)
    await exchange()


async def test_idle_device_declines_a_request_only_if_it_is_the_only_one(theft: Theft) -> None:
    await theft.owner.devices.set_recovery_code(new_recovery_code())
    async with listen_for_signals(theft.owner_room):
        with pytest.raises(ReplyTimeoutError):
            await theft.admin_room.request(theft.handle, "ping", timeout=0.5)
        async with serve_requests(theft.thief_room):
            assert await theft.admin_room.request(theft.handle, "ping", timeout=TIMEOUT) == b"PING"
    await theft.revoke()
    async with listen_for_signals(theft.owner_room):
        with pytest.raises(RequestDeclinedError):
            await theft.admin_room.request(theft.handle, "ping", timeout=TIMEOUT)

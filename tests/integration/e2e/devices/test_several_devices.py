"""What a user's devices learn about each other, and how requests reach them."""

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from tests.integration.e2e.signals.listeners import listen_for_signals, serve_requests
from tests.support.clients import TIMEOUT, tail
from tests.support.devices import SharedBus, Theft, random_identity
from unibus import connect, new_recovery_code
from unibus.errors import ReplyTimeoutError, RequestDeclinedError

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_new_devices_are_reported_once_at_the_next_start(
    bus: SharedBus, theft: Theft, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    identity, state = theft.owner.identity, tmp_path / "state"
    async with connect(bus.url, identity, state=state) as owner:
        await owner.devices.add("own", random_identity())
    await theft.thief.devices.add("spare", random_identity())
    await theft.thief.devices.set_recovery_code(new_recovery_code())
    for expected in (["the device 'spare'", "a recovery code"], []):
        caplog.clear()
        async with connect(bus.url, identity, state=state):
            pass
        assert [text.partition(" was added to your user by 'first'")[0] for text in caplog.messages] == expected


async def test_events_report_only_the_users_own_devices(bus: SharedBus, theft: Theft) -> None:
    async with aclosing(theft.owner.events(devices=True)) as events, asyncio.timeout(TIMEOUT):
        first = asyncio.ensure_future(anext(events))
        await bus.admin.devices.add("unrelated", random_identity())
        await theft.thief.devices.add("spare", random_identity())
        await bus.admin.devices.lock(theft.handle, keep=["first", "second"])
        received = [await first, await anext(events)]
    assert [(event.kind, event.device, event.actor) for event in received] == [
        ("device_added", "spare", theft.handle),
        ("device_revoked", "spare", "ada"),
    ]


async def test_running_device_replaces_the_key_after_a_lock(bus: SharedBus, theft: Theft) -> None:
    async with tail(theft.owner_room) as reader:
        await theft.admin_room.send("before")
        await reader.wait_for(1)
        await bus.admin.devices.lock(theft.handle, keep=["second"])
        async with asyncio.timeout(TIMEOUT):
            while theft.owner.user in bus.admin.directory.exposed:
                await bus.admin.users()
                await asyncio.sleep(0.02)
        await theft.admin_room.send("after")
        assert await reader.wait_for(2) == ["before", "after"]
    assert theft.admin_room.state.epoch.number == 2


async def test_requests_work_both_ways_across_a_rekey(bus: SharedBus, theft: Theft) -> None:
    async def exchange() -> None:
        for server, caller, handle in (
            (theft.owner_room, theft.admin_room, theft.handle),
            (theft.admin_room, theft.owner_room, "ada"),
        ):
            async with serve_requests(server):
                assert await caller.request(handle, "ping", timeout=TIMEOUT) == b"PING"

    await exchange()
    await theft.revoke()
    await bus.admin.room(theft.admin_room.id)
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

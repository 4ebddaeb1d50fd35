"""A revocation immediately reaches open and pending connections and deliveries."""

import asyncio
import json
import os
import secrets
import signal
from pathlib import Path

import pytest

from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    TIMEOUT,
    BrokerHarness,
    MemberConnection,
    can_connect,
    login_of,
    try_login,
)
from tests.support.polling import eventually
from tests.support.processes import freeze, nats_server_pids
from unibus.model import subjects


async def _wait_closed(connection: MemberConnection) -> None:
    async with asyncio.timeout(TIMEOUT):
        await connection.closed.wait()


async def test_revocation_disconnects_and_rejects_user(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(alice) as second, harness.connect(bob) as bob_conn:
        delivery = await alice_conn.read()
        await bob_conn.publish(data=b"seen")
        await delivery.next()
        del harness.policy.rooms[alice.user]
        await harness.broker.disconnect(alice.user)
        await _wait_closed(alice_conn)
        await _wait_closed(second)
        await bob_conn.publish(data=b"unseen")
        assert not await can_connect(harness, alice)
        assert delivery.pending == 0
        assert (harness.broker.status().connections, harness.broker.status().consumers) == (1, 0)


async def test_revoking_offline_user_succeeds(harness: BrokerHarness) -> None:
    await harness.broker.disconnect(harness.member().user)
    await harness.broker.revoke_room(harness.member().user, ROOM)


async def test_room_removal_stops_delivery(harness: BrokerHarness) -> None:
    """A connection without permissions for the room stays open; only the delivery is closed."""
    alice, reader = harness.member(ROOM, OTHER_ROOM), harness.member()
    harness.policy.readers[reader.user] = {ROOM, OTHER_ROOM}
    async with (
        harness.connect(alice) as alice_conn,
        harness.connect(reader, rooms=f"rooms={OTHER_ROOM}") as reader_conn,
    ):
        revoked_delivery, other_delivery = await reader_conn.read(ROOM), await reader_conn.read(OTHER_ROOM)
        await alice_conn.publish(ROOM, b"before")
        assert await revoked_delivery.bodies(1) == [b"before"]
        harness.policy.readers[reader.user] = {OTHER_ROOM}
        await harness.broker.revoke_room(reader.user, ROOM)
        for number in range(200):
            await alice_conn.publish(ROOM, b"secret %d" % number)
        await alice_conn.publish(OTHER_ROOM, b"still here")
        assert await other_delivery.bodies(1) == [b"still here"]
        assert revoked_delivery.pending == 0
        assert not reader_conn.closed.is_set()


async def test_room_removal_closes_writing_connection(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM, OTHER_ROOM)
    async with harness.connect(alice) as wide, harness.connect(alice, rooms=f"rooms={OTHER_ROOM}") as narrow:
        harness.policy.rooms[alice.user] = {OTHER_ROOM}
        await harness.broker.revoke_room(alice.user, ROOM)
        await _wait_closed(wide)
        assert (await narrow.publish(OTHER_ROOM))["seq"] == 1
    async with harness.connect(alice) as reconnected:
        await reconnected.client.publish(alice.sender(ROOM), b"x")
        assert "permissions violation" in await reconnected.next_error()


async def test_revocation_during_login_wins(harness: BrokerHarness) -> None:
    """The policy decides before the revocation, but returns after it."""
    alice = harness.member(ROOM)
    harness.policy.gate.clear()
    connecting = asyncio.create_task(try_login(harness.broker.client_port, login_of(alice)))
    assert await harness.policy.calls.get() == alice.user
    del harness.policy.rooms[alice.user]
    await harness.broker.disconnect(alice.user)
    harness.policy.gate.set()
    assert await connecting != "PONG"
    await harness.log.wait_for("login rejected", user=alice.user, code="unknown-user")
    assert harness.broker.status().connections == 0


async def test_revocation_at_any_point_of_login(harness: BrokerHarness) -> None:
    for step in range(60):
        alice = harness.member(ROOM)
        connection = MemberConnection(alice)
        connecting = asyncio.create_task(connection.open(harness.broker.client_port, None))
        assert await harness.policy.calls.get() == alice.user
        for _ in range(step):
            await asyncio.sleep(0)
        del harness.policy.rooms[alice.user]
        await harness.broker.disconnect(alice.user)
        await asyncio.gather(connecting, return_exceptions=True)
        if connecting.exception() is None:
            await _wait_closed(connection)
        await connection.client.close()
    await eventually(lambda: harness.broker.status().connections == 0)


@pytest.mark.parametrize("regranted", [False, True])
async def test_removal_at_any_point_of_opening_delivery(harness: BrokerHarness, regranted: bool) -> None:
    """If access is granted again at once, the resulting delivery must still be revocable."""
    alice, reader = harness.member(ROOM), harness.member()
    async with harness.connect(alice) as alice_conn, harness.connect(reader) as reader_conn:
        for step in range(60):
            harness.policy.readers[reader.user] = {ROOM}
            while not harness.policy.calls.empty():
                harness.policy.calls.get_nowait()
            token = secrets.token_urlsafe(16)
            leaked = await reader_conn.client.subscribe(f"dlv.{reader.user}.{token}")
            await reader_conn.client.flush()
            opening = asyncio.create_task(reader_conn.request_delivery({"room": ROOM, "token": token, "after": None}))
            assert await harness.policy.calls.get() == reader.user
            for _ in range(step):
                await asyncio.sleep(0)
            if not regranted:
                harness.policy.readers[reader.user] = set()
            await harness.broker.revoke_room(reader.user, ROOM)
            response = await opening
            if regranted:
                await harness.broker.revoke_room(reader.user, ROOM)
            assert harness.broker.status().consumers == 0, f"step {step}: {json.dumps(response)}"
            await alice_conn.publish(data=b"secret")
            await reader_conn.client.flush()
            assert leaked.pending_msgs == 0, f"step {step}"
            await leaked.unsubscribe()


async def test_closed_connection_is_unregistered(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)):
        await eventually(lambda: harness.broker.status().connections == 1)
    await eventually(lambda: harness.broker.status().connections == 0)


async def test_delivery_being_replaced_is_revoked(harness: BrokerHarness, tmp_path: Path) -> None:
    """Otherwise a well-timed replacement would keep the old consumer for as long as its deletion fails."""
    async with harness.connect(harness.member(ROOM), "rooms=") as alice_conn:
        delivery = await alice_conn.read()
        request = {"room": ROOM, "token": secrets.token_urlsafe(16), "after": 0, "replaces": delivery.token}
        await alice_conn.client.publish(
            subjects.control(alice_conn.member.user, subjects.DELIVER), json.dumps(request).encode()
        )
        while harness.broker.status().consumers:  # noqa: ASYNC110 - catch the old one while it is being deleted
            await asyncio.sleep(0)
        (pid,) = nats_server_pids(tmp_path)
        freeze(pid)
        harness.policy.rooms[alice_conn.member.user] = set()
        removal = asyncio.create_task(harness.broker.revoke_room(alice_conn.member.user, ROOM))
        event = "cannot delete consumer yet"
        await eventually(lambda: sum(entry["event"] == event for entry in harness.log.entries) == 2)
        os.kill(pid, signal.SIGCONT)
        await alice_conn.closed.wait()
        await removal
    assert harness.broker.status().restarts == 0

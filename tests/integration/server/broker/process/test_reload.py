"""Connections survive a configuration reload, unless their user has lost access.

On reload, nats-server closes connections whose user is not in its configuration and reauthenticates the rest. So all
members share one configured user name, which must grant nothing by itself.
"""

import asyncio
import os
import signal
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.server.broker.conftest import StartHarness
from tests.support.broker.harness import OTHER_ROOM, ROOM, BrokerHarness, Member, connect_options, try_login
from tests.support.polling import eventually
from tests.support.processes import nats_server_pids
from unibus.server.broker.process.config import MEMBER_LOGIN
from unibus.server.broker.settings.options import BusAuth

MEMBER_COUNT = 60


async def reload(harness: BrokerHarness, data_dir: Path) -> None:
    """Reload the server's configuration and wait for it to finish."""
    before = reload_count(harness)
    (pid,) = nats_server_pids(data_dir)
    os.kill(pid, signal.SIGHUP)
    await eventually(lambda: reload_count(harness) > before)


def reload_count(harness: BrokerHarness) -> int:
    return sum("Reloaded server configuration" in str(entry.get("line")) for entry in harness.log.entries)


@pytest.mark.parametrize("mode", list(BusAuth))
async def test_connections_and_permissions_survive(start_harness: StartHarness, tmp_path: Path, mode: BusAuth) -> None:
    harness = await start_harness(mode)
    async with AsyncExitStack() as stack:
        members = [await stack.enter_async_context(harness.connect(harness.member(ROOM))) for _ in range(MEMBER_COUNT)]
        filtered_conn = await stack.enter_async_context(
            harness.connect(harness.member(ROOM, OTHER_ROOM), f"rooms={ROOM}")
        )
        delivery = await members[0].read()
        for _ in range(3):
            await reload(harness, tmp_path)
        assert harness.broker.status().connections == MEMBER_COUNT + 1
        await members[1].publish(data=b"after")
        assert await delivery.bodies(1) == [b"after"]
        assert not any(connection.closed.is_set() for connection in (*members, filtered_conn))
        if mode is BusAuth.ENFORCE:
            await filtered_conn.client.publish(filtered_conn.member.sender(OTHER_ROOM), b"")
            assert "permissions violation" in await filtered_conn.next_error()
        await harness.broker.disconnect(members[0].member.user)
        await members[0].closed.wait()


async def test_revoked_user_is_disconnected(harness: BrokerHarness, tmp_path: Path) -> None:
    async with (
        harness.connect(harness.member(ROOM)) as active_conn,
        harness.connect(harness.member(ROOM)) as revoked_conn,
    ):
        del harness.policy.rooms[revoked_conn.member.user]
        await reload(harness, tmp_path)
        await revoked_conn.closed.wait()
        assert not active_conn.closed.is_set()
        await eventually(lambda: harness.broker.status().connections == 1)


async def test_disconnect_during_reload(harness: BrokerHarness, tmp_path: Path) -> None:
    async with harness.connect(harness.member(ROOM)) as connection:
        harness.policy.gate.clear()
        await harness.policy.calls.get()
        (pid,) = nats_server_pids(tmp_path)
        os.kill(pid, signal.SIGHUP)
        await harness.policy.calls.get()
        await harness.broker.disconnect(connection.member.user)
        harness.policy.gate.set()
        await connection.closed.wait()
    assert harness.broker.status().restarts == 0


async def test_removal_during_slow_reload(harness: BrokerHarness, tmp_path: Path) -> None:
    """JetStream cannot delete the consumer during a reload, so its reader is disconnected instead."""
    async with AsyncExitStack() as stack:
        alice_conn = await stack.enter_async_context(harness.connect(harness.member(ROOM), "rooms="))
        for _ in range(5):
            await stack.enter_async_context(harness.connect(harness.member(ROOM)))
        await alice_conn.read()
        while not harness.policy.calls.empty():
            harness.policy.calls.get_nowait()
        harness.policy.gate.clear()
        (pid,) = nats_server_pids(tmp_path)
        os.kill(pid, signal.SIGHUP)
        await harness.policy.calls.get()
        await harness.broker.revoke_room(alice_conn.member.user, ROOM)
        await alice_conn.closed.wait()
        harness.policy.gate.set()
        await eventually(lambda: reload_count(harness) == 1)
        async with harness.connect(harness.member(ROOM)) as other:
            await other.publish()
    assert harness.broker.status().restarts == 0


def shared_login(member: Member, nonce: str, password: str) -> Mapping[str, object]:
    """Combine the shared user name with a valid signature."""
    return {"user": MEMBER_LOGIN, "pass": password, "sig": connect_options(member, nonce)["sig"]}


@pytest.mark.parametrize("password", ["", "$2a$04$"])
async def test_shared_user_name_grants_nothing(harness: BrokerHarness, tmp_path: Path, password: str) -> None:
    member = harness.member(ROOM)
    port = harness.broker.client_port
    async with harness.connect(member):
        for _ in range(2):
            assert "Authorization" in await try_login(port, lambda _: {"user": MEMBER_LOGIN, "pass": password})
            assert "Authorization" in await try_login(port, lambda nonce: shared_login(member, nonce, password))
            await reload(harness, tmp_path)


async def test_daemon_requests_succeed_during_reload(harness: BrokerHarness, tmp_path: Path) -> None:
    async with harness.connect(harness.member(ROOM)) as connection:
        await connection.publish()
        done = asyncio.Event()

        async def send_requests() -> None:
            while not done.is_set():
                await harness.broker.apply_retention(ROOM, 3600, None)

        pending = asyncio.create_task(send_requests())
        for _ in range(10):
            await reload(harness, tmp_path)
        done.set()
        await pending
        assert not connection.closed.is_set()
    assert [entry for entry in harness.log.entries if entry["event"] == "cannot apply room retention"] == []
    assert harness.broker.status().restarts == 0

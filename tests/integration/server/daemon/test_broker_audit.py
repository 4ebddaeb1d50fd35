"""Broker rejections are recorded in the audit log, with the actor only if authenticated."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import nats.errors
import pytest

from tests.support.broker.harness import Member, MemberConnection, login_of, try_login
from tests.support.builders import device, user
from tests.support.bus import run_bus
from unibus.model.api.schemas import AuditEntry
from unibus.server.broker.connections.traffic import MESSAGE_BURST
from unibus.server.daemon.node import Node
from unibus.server.services.limits.log_throttle import ACTOR_BURST

TOKEN = "t" * 22
ROOM = "a" * 26


@pytest.fixture
async def node(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Node]:
    """A node with the users ada and eve. The optional parameter is the auth mode."""
    async with run_bus(tmp_path / "data", users=["ada", "eve"], bus_auth=getattr(request, "param", "enforce")) as bus:
        yield bus.node


def member_of(node: Node, name: str) -> Member:
    return Member.named(name, node.state.cache.directory.bus or "")


async def rejections(node: Node, action: str) -> list[AuditEntry]:
    await node.state.audit.close()
    return [
        entry for entry in await node.state.audit.read(0, 1000) if (entry.action, entry.outcome) == (action, "rejected")
    ]


async def assert_login_fails(node: Node, member: Member) -> None:
    connection = MemberConnection(member)
    with pytest.raises(nats.errors.Error):
        await connection.open(node.broker.client_port, None)
    await connection.client.close()


async def test_rejected_delivery_records_user_and_room(node: Node) -> None:
    eve = MemberConnection(member_of(node, "eve"))
    await eve.open(node.broker.client_port, None)
    for _ in range(ACTOR_BURST + 5):
        assert "error" in await eve.request_delivery({"room": ROOM, "token": TOKEN, "after": 0})
    assert "error" in await eve.request_delivery(b"no request")
    await eve.client.close()
    entries = await rejections(node, "bus.deliver")
    assert {(entry.actor, entry.target, entry.details["code"]) for entry in entries} == {
        (user("eve"), ROOM, "not-found")
    }
    assert len(entries) == ACTOR_BURST
    await node.state.audit.record("x", actor=user("eve"))
    assert (await node.state.audit.read(0, 1000))[-1].suppressed == 6


async def test_malformed_request_is_recorded_without_room(node: Node) -> None:
    eve = MemberConnection(member_of(node, "eve"))
    await eve.open(node.broker.client_port, None)
    await eve.request_delivery(b"no request")
    await eve.client.close()
    (entry,) = await rejections(node, "bus.deliver")
    assert (entry.actor, entry.target, entry.details["code"]) == (user("eve"), None, "invalid-input")


@pytest.mark.parametrize("node", ["off"], indirect=True)
async def test_off_mode_records_no_actor(node: Node) -> None:
    eve = MemberConnection(member_of(node, "eve"))
    await eve.open(node.broker.client_port, None)
    await eve.client.request(f"ctl.{user('ada')}.deliver", b"no request", timeout=5)
    await eve.client.close()
    (entry,) = await rejections(node, "bus.deliver")
    assert (entry.actor, entry.details["claimed"]) == ("-", user("ada"))


async def test_authenticated_identity_is_the_actor(node: Node) -> None:
    outsider = member_of(node, "stranger")
    await assert_login_fails(node, outsider)
    (entry,) = await rejections(node, "bus.connect")
    assert (entry.actor, entry.details["code"], entry.origin) == (outsider.key.public, "unknown-user", "127.0.0.1")
    assert "claimed" not in entry.details


async def test_forged_identity_is_not_the_actor(node: Node) -> None:
    mallory = member_of(node, "mallory")
    forged = login_of(mallory, auth_token=member_of(node, "eve").token())
    assert (await try_login(node.broker.client_port, forged)).startswith("-ERR")
    (entry,) = await rejections(node, "bus.connect")
    assert (entry.actor, entry.details["claimed"]) == ("-", device("eve").nkey)


async def test_flooding_is_recorded_and_counted(node: Node) -> None:
    eve = MemberConnection(member_of(node, "eve"))
    await eve.open(node.broker.client_port, None)
    with contextlib.suppress(nats.errors.Error):  # she may be disconnected while sending
        for _ in range(2 * MESSAGE_BURST):  # exceeds the limit even on a slow machine
            await eve.client.publish("$JS.FC.ROOMS.a.b", b"")
    async with asyncio.timeout(10):
        await eve.closed.wait()
    await assert_login_fails(node, eve.member)
    (entry,) = await rejections(node, "bus.send")
    assert (entry.actor, entry.details["code"]) == (user("eve"), "rate-limited")
    assert node.metrics.registry.get_sample_value("unibus_broker_forced_disconnects_total") == 1

"""The `off` auth mode admits everybody but keeps JetStream isolated."""

import nats.errors
import pytest

from tests.integration.server.broker.conftest import StartHarness
from tests.support.broker.harness import OTHER_ROOM, ROOM, BrokerHarness, Member, login_of, try_login
from unibus.server.broker.settings.options import BusAuth
from unibus.server.broker.stream import floors


async def _exchange(harness: BrokerHarness, member: Member) -> None:
    """Publish and read in a room to which the member has no access."""
    async with harness.connect(member) as connection:
        delivery = await connection.read(OTHER_ROOM)
        assert delivery.response == {"after": 0}
        await connection.publish(OTHER_ROOM, b"let through")
        assert await delivery.bodies(1) == [b"let through"]


async def test_everybody_can_log_in(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.OFF)
    member = harness.member(ROOM)
    assert await try_login(harness.broker.client_port, lambda _: {}) == "PONG"
    assert await try_login(harness.broker.client_port, login_of(member, sig="AAAA")) == "PONG"
    assert await try_login(harness.broker.client_port, lambda _: {"user": "x", "pass": "y"}) == "PONG"
    await _exchange(harness, member)
    await _exchange(harness, Member())
    assert harness.broker.status().auth == "off"


async def test_jetstream_and_system_stay_isolated(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.OFF)
    async with harness.connect(Member()) as connection:
        for subject in ("$JS.API.INFO", "$JS.API.STREAM.DELETE.ROOMS"):
            assert b"JetStream not enabled for account" in (await connection.client.request(subject, b"")).data
        for subject in ("$SYS.REQ.SERVER.PING", "$SYS.REQ.USER.AUTH", "$SYS.REQ.ACCOUNT.CORE.CONNZ"):
            with pytest.raises(nats.errors.NoRespondersError):
                await connection.client.request(subject, b"")
        assert (await connection.publish())["seq"] == 1


async def test_nobody_can_send_or_read_a_floor(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.OFF)
    conns = harness.broker.supervisor.running().conns
    await floors.store_floor(conns, ROOM, 1)
    async with harness.connect(Member()) as connection:
        reply = await connection.client.request(floors.floor_subject(ROOM, 99), b"")
        assert b"invalid room id" in reply.data
        for room in (f"~{ROOM}", "*"):
            assert "error" in (await connection.read(room)).response
    assert (await floors.fetch_floors(conns, ROOM)).sequences == [1]


async def test_disconnect_works(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.OFF)
    member = harness.member(ROOM)
    async with harness.connect(member) as connection:
        await harness.broker.disconnect(member.user)
        await connection.closed.wait()

"""The `warn` and `off` auth modes admit everybody but keep JetStream isolated. `warn` logs violations."""

import asyncio
import contextlib
import secrets
from typing import Literal

import nats.errors
import pytest

from tests.integration.server.broker.conftest import StartHarness
from tests.support.broker.harness import OTHER_ROOM, ROOM, BrokerHarness, Member, login_of, try_login
from unibus.model import subjects
from unibus.server.broker.settings.options import BusAuth

LENIENT = [BusAuth.WARN, BusAuth.OFF]


async def _exchange(harness: BrokerHarness, member: Member) -> None:
    """Publish and read in a room to which the member has no access."""
    async with harness.connect(member) as connection:
        delivery = await connection.read(OTHER_ROOM)
        assert delivery.response == {"after": 0}
        await connection.publish(OTHER_ROOM, b"let through")
        assert await delivery.bodies(1) == [b"let through"]


@pytest.mark.parametrize("mode", LENIENT)
async def test_everybody_can_log_in(start_harness: StartHarness, mode: BusAuth) -> None:
    harness = await start_harness(mode)
    member = harness.member(ROOM)
    assert await try_login(harness.broker.client_port, lambda _: {}) == "PONG"
    assert await try_login(harness.broker.client_port, login_of(member, sig="AAAA")) == "PONG"
    assert await try_login(harness.broker.client_port, lambda _: {"user": "x", "pass": "y"}) == "PONG"
    await _exchange(harness, member)
    await _exchange(harness, Member())
    assert harness.broker.status().auth == mode.value


@pytest.mark.parametrize("mode", LENIENT)
async def test_jetstream_and_system_stay_isolated(start_harness: StartHarness, mode: BusAuth) -> None:
    harness = await start_harness(mode)
    async with harness.connect(Member()) as connection:
        for subject in ("$JS.API.INFO", "$JS.API.STREAM.DELETE.ROOMS"):
            assert b"JetStream not enabled for account" in (await connection.client.request(subject, b"")).data
        for subject in ("$SYS.REQ.SERVER.PING", "$SYS.REQ.USER.AUTH", "$SYS.REQ.ACCOUNT.CORE.CONNZ"):
            with pytest.raises(nats.errors.NoRespondersError):
                await connection.client.request(subject, b"")
        assert (await connection.publish())["seq"] == 1


async def test_warn_logs_violations(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.WARN)
    member, unknown_user = harness.member(ROOM), Member()
    await _exchange(harness, member)
    await harness.log.wait_for(
        "enforce mode would reject this delivery", user=member.user, room=OTHER_ROOM, code="not-found"
    )
    await harness.log.wait_for("enforce mode would reject this publish", user=member.user, room=OTHER_ROOM)
    await _exchange(harness, unknown_user)
    await harness.log.wait_for("enforce mode would reject this connection", user=unknown_user.user, code="unknown-user")
    await harness.log.wait_for("enforce mode would reject this delivery", user=unknown_user.user, code="unknown-user")
    await harness.log.wait_for("enforce mode would reject this publish", user=unknown_user.user)


async def test_warn_logs_forbidden_subscriptions(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.WARN)
    member, other = harness.member(ROOM), harness.member(OTHER_ROOM)
    async with harness.connect(member) as connection:
        await connection.client.subscribe(subjects.events(member.user))
        await connection.client.subscribe(subjects.events(other.user))
        await connection.client.subscribe("room.*.sig.>")
        await harness.log.wait_for(
            "enforce mode would reject this subscription", user=member.user, subject=subjects.events(other.user)
        )
        await harness.log.wait_for("enforce mode would reject this subscription", subject="room.*.sig.>")
    warnings = [entry["subject"] for entry in harness.log.entries if "subscription" in str(entry["event"])]
    assert sorted(map(str, warnings)) == sorted([subjects.events(other.user), "room.*.sig.>"])


class _UncancellableEvent(asyncio.Event):
    """Swallows its waiter's cancellation, as `asyncio.wait_for` can on Python 3.11."""

    async def wait(self) -> Literal[True]:
        with contextlib.suppress(asyncio.CancelledError):
            await super().wait()
        return True


@pytest.mark.system
async def test_watcher_stops_despite_swallowed_cancellation(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.WARN)
    async with harness.connect(harness.member(ROOM)):
        while not harness.policy.calls.empty():
            harness.policy.calls.get_nowait()
        harness.policy.gate = _UncancellableEvent()
        await harness.policy.calls.get()  # the subscription watcher's call
        await harness.broker.stop()
    assert not [task for task in asyncio.all_tasks() if task.get_name() == "subscriptions watch"]


async def test_warn_does_not_log_allowed_actions(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.WARN)
    async with harness.connect(harness.member(ROOM)) as connection:
        delivery = await connection.read(token=secrets.token_urlsafe(16))
        await connection.publish()
        await delivery.next()
        await connection.client.publish(f"room.{ROOM}.msg.somebody", b"")
        # The first publish was acknowledged, so any warning about it precedes this one.
        await harness.log.wait_for("enforce mode would reject this publish", user="somebody")
    warnings = [entry for entry in harness.log.entries if str(entry["event"]).startswith("enforce")]
    assert len(warnings) == 1


@pytest.mark.parametrize("mode", LENIENT)
async def test_disconnect_works_in_every_mode(start_harness: StartHarness, mode: BusAuth) -> None:
    harness = await start_harness(mode)
    member = harness.member(ROOM)
    async with harness.connect(member) as connection:
        await harness.broker.disconnect(member.user)
        await connection.closed.wait()

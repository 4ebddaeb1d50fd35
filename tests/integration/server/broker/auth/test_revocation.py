"""A revocation immediately reaches open and pending connections and deliveries."""

import asyncio
import json
import os
import secrets
import signal
from pathlib import Path

import pytest

from tests.integration.server.broker.stage import (
    OTHER_ROOM,
    ROOM,
    WAIT,
    Connection,
    Stage,
    can_connect,
    eventually,
    login_of,
    shake_hands,
)
from tests.support.processes import freeze, nats_servers
from unibus.model import subjects


async def _closed(connection: Connection) -> None:
    async with asyncio.timeout(WAIT):
        await connection.closed.wait()


async def test_cut_ends_the_live_connection_and_refuses_the_next(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a, stage.connect(alice) as second, stage.connect(bob) as b:
        reading = await a.read()
        await b.publish(data=b"seen")
        await reading.next()
        del stage.policy.rooms[alice.user]
        await stage.plane.cut(alice.user)
        await _closed(a)
        await _closed(second)
        await b.publish(data=b"unseen")
        assert not await can_connect(stage, alice)
        assert reading.waiting == 0
        assert (stage.plane.status().connections, stage.plane.status().consumers) == (1, 0)


async def test_cut_of_somebody_who_is_not_there_is_no_error(stage: Stage) -> None:
    await stage.plane.cut(stage.member().user)
    await stage.plane.withdraw(stage.member().user, ROOM)


async def test_withdraw_ends_the_delivery_without_a_leak(stage: Stage) -> None:
    """A connection without permissions for the room stays open; only the delivery is closed."""
    alice, reader = stage.member(ROOM, OTHER_ROOM), stage.member()
    stage.policy.readers[reader.user] = {ROOM, OTHER_ROOM}
    async with stage.connect(alice) as a, stage.connect(reader, rooms=f"rooms={OTHER_ROOM}") as r:
        gone, kept = await r.read(ROOM), await r.read(OTHER_ROOM)
        await a.publish(ROOM, b"before")
        assert await gone.bodies(1) == [b"before"]
        stage.policy.readers[reader.user] = {OTHER_ROOM}
        await stage.plane.withdraw(reader.user, ROOM)
        for number in range(200):
            await a.publish(ROOM, b"secret %d" % number)
        await a.publish(OTHER_ROOM, b"still here")
        assert await kept.bodies(1) == [b"still here"]
        assert gone.waiting == 0
        assert not r.closed.is_set()


async def test_withdraw_cuts_a_connection_that_may_write_there(stage: Stage) -> None:
    alice = stage.member(ROOM, OTHER_ROOM)
    async with stage.connect(alice) as wide, stage.connect(alice, rooms=f"rooms={OTHER_ROOM}") as narrow:
        stage.policy.rooms[alice.user] = {OTHER_ROOM}
        await stage.plane.withdraw(alice.user, ROOM)
        await _closed(wide)
        assert (await narrow.publish(OTHER_ROOM))["seq"] == 1
    async with stage.connect(alice) as again:
        await again.client.publish(alice.sender(ROOM), b"x")
        assert "permissions violation" in await again.refused()


async def test_a_cut_during_the_decision_wins(stage: Stage) -> None:
    """The policy decides before the revocation, but returns after it."""
    alice = stage.member(ROOM)
    stage.policy.gate.clear()
    entering = asyncio.create_task(shake_hands(stage.plane.client_port, login_of(alice)))
    assert await stage.policy.asked.get() == alice.user
    del stage.policy.rooms[alice.user]
    await stage.plane.cut(alice.user)
    stage.policy.gate.set()
    assert await entering != "PONG"
    await stage.log.heard("login rejected", user=alice.user, code="unknown-user")
    assert stage.plane.status().connections == 0


async def test_no_cut_at_any_moment_of_entering_leaves_a_connection(stage: Stage) -> None:
    for step in range(60):
        alice = stage.member(ROOM)
        connection = Connection(alice)
        entering = asyncio.create_task(connection.open(stage.plane.client_port, None))
        assert await stage.policy.asked.get() == alice.user
        for _ in range(step):
            await asyncio.sleep(0)
        del stage.policy.rooms[alice.user]
        await stage.plane.cut(alice.user)
        await asyncio.gather(entering, return_exceptions=True)
        if entering.exception() is None:
            await _closed(connection)
        await connection.client.close()
    await eventually(lambda: stage.plane.status().connections == 0)


@pytest.mark.parametrize("given_again", [False, True])
async def test_no_withdrawal_at_any_moment_of_opening_leaves_a_delivery(stage: Stage, given_again: bool) -> None:
    """If access is granted again at once, the resulting delivery must still be revocable."""
    alice, reader = stage.member(ROOM), stage.member()
    async with stage.connect(alice) as a, stage.connect(reader) as r:
        for step in range(60):
            stage.policy.readers[reader.user] = {ROOM}
            while not stage.policy.asked.empty():
                stage.policy.asked.get_nowait()
            token = secrets.token_urlsafe(16)
            leaked = await r.client.subscribe(f"dlv.{reader.user}.{token}")
            await r.client.flush()
            opening = asyncio.create_task(r.ask({"room": ROOM, "token": token, "after": None}))
            assert await stage.policy.asked.get() == reader.user
            for _ in range(step):
                await asyncio.sleep(0)
            if not given_again:
                stage.policy.readers[reader.user] = set()
            await stage.plane.withdraw(reader.user, ROOM)
            answer = await opening
            if given_again:
                await stage.plane.withdraw(reader.user, ROOM)
            assert stage.plane.status().consumers == 0, f"step {step}: {json.dumps(answer)}"
            await a.publish(data=b"secret")
            await r.client.flush()
            assert leaked.pending_msgs == 0, f"step {step}"
            await leaked.unsubscribe()


async def test_a_connection_that_ends_by_itself_is_forgotten(stage: Stage) -> None:
    async with stage.connect(stage.member(ROOM)):
        await eventually(lambda: stage.plane.status().connections == 1)
    await eventually(lambda: stage.plane.status().connections == 0)


async def test_a_delivery_that_is_just_being_replaced_is_taken_away_too(stage: Stage, tmp_path: Path) -> None:
    """Otherwise a well-timed replacement would keep the old consumer for as long as its deletion fails."""
    async with stage.connect(stage.member(ROOM), "rooms=") as a:
        reading = await a.read()
        asked = {"room": ROOM, "token": secrets.token_urlsafe(16), "after": 0, "instead": reading.token}
        await a.client.publish(subjects.control(a.member.user, subjects.DELIVER), json.dumps(asked).encode())
        while stage.plane.status().consumers:  # noqa: ASYNC110 - catch the old one while it is being deleted
            await asyncio.sleep(0)
        (pid,) = nats_servers(tmp_path)
        freeze(pid)
        stage.policy.rooms[a.member.user] = set()
        taking = asyncio.create_task(stage.plane.withdraw(a.member.user, ROOM))
        late = "cannot delete consumer yet"
        await eventually(lambda: sum(entry["event"] == late for entry in stage.log.entries) == 2)
        os.kill(pid, signal.SIGCONT)
        await a.closed.wait()
        await taking
    assert stage.plane.status().restarts == 0

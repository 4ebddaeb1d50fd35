"""Deliveries: authorization, start position, limits and flow control."""

import asyncio
import secrets

import pytest

from tests.integration.server.broker.stage import OTHER_ROOM, ROOM, Connection, Stage, eventually
from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.consumers.manager import MOST_AT_ONCE, MOST_OF_ONE, OPENED_AT_ONCE
from unibus.server.broker.consumers.registry import MOST_PER_USER
from unibus.server.broker.process.config import MAX_PENDING


def _code(answer: dict[str, object]) -> object:
    error = answer["error"]
    assert isinstance(error, dict)
    return error["code"]


async def test_a_delivery_begins_after_the_sequence_asked_for(stage: Stage) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        for body in (b"one", b"two", b"three"):
            await a.publish(data=body)
        reading = await a.read(after=1)
        assert reading.answer == {"after": 1}
        assert await reading.bodies(2) == [b"two", b"three"]


async def test_a_delivery_from_now_says_where_now_is(stage: Stage) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        await a.publish(data=b"before")
        reading = await a.read(after=None)
        assert reading.answer == {"after": 1}
        await a.publish(data=b"later")
        assert await reading.bodies(1) == [b"later"]


async def test_a_sequence_beyond_the_end_becomes_the_end(stage: Stage) -> None:
    """After a rollback, readers must not wait silently for a sequence that they saw before."""
    async with stage.connect(stage.member(ROOM)) as a:
        await a.publish(data=b"before")
        reading = await a.read(after=1_000_000)
        assert reading.answer == {"after": 1}
        await a.publish(data=b"later")
        assert await reading.bodies(1) == [b"later"]


async def test_a_delivery_carries_one_room_only(stage: Stage) -> None:
    async with stage.connect(stage.member(ROOM, OTHER_ROOM)) as a:
        reading = await a.read(ROOM)
        await a.publish(OTHER_ROOM, b"elsewhere")
        await a.publish(ROOM, b"here")
        assert await reading.bodies(1) == [b"here"]


async def test_a_reader_without_write_gets_a_delivery(stage: Stage) -> None:
    alice, reader = stage.member(ROOM), stage.member()
    stage.policy.readers[reader.user] = {ROOM}
    async with stage.connect(alice) as a, stage.connect(reader) as r:
        reading = await r.read()
        await a.publish(data=b"for all")
        assert await reading.bodies(1) == [b"for all"]


async def test_a_foreign_room_is_refused_and_never_delivered(stage: Stage) -> None:
    alice, mallory = stage.member(ROOM), stage.member(OTHER_ROOM)
    async with stage.connect(alice) as a, stage.connect(mallory) as m:
        reading = await m.read(ROOM)
        assert _code(reading.answer) == "not-found"
        await a.publish()
        own = await m.read(OTHER_ROOM)
        await m.publish(OTHER_ROOM, b"own")
        await own.next()
        assert reading.waiting == 0


TOKEN = "t" * 22


@pytest.mark.parametrize(
    "request_",
    [
        b"",
        b"not JSON",
        b"[]",
        b"{}",
        b"{" * 10_000,
        {"room": ROOM},
        {"room": ROOM, "token": "short", "after": 0},
        {"room": ROOM, "token": "t" * 44, "after": 0},
        {"room": ROOM, "token": "t" * 21 + ".", "after": 0},
        {"room": ROOM, "token": "t" * 21 + "*", "after": 0},
        {"room": "*", "token": TOKEN, "after": 0},
        {"room": ">", "token": TOKEN, "after": 0},
        {"room": f"{ROOM}.msg", "token": TOKEN, "after": 0},
        {"room": ROOM, "token": TOKEN, "after": -1},
        {"room": ROOM, "token": TOKEN, "after": 2**53},
        {"room": ROOM, "token": TOKEN, "after": "1"},
        {"room": ROOM, "token": TOKEN, "after": True},
        {"room": ROOM, "token": TOKEN, "after": 0, "deliver_subject": "ev.x"},
        {"room": None, "token": TOKEN, "after": 0},
    ],
    ids=lambda request: str(request)[:60],
)
async def test_a_malformed_request_is_refused_by_name(stage: Stage, request_: object) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        assert _code(await a.ask(request_)) == "invalid-input"


async def test_one_user_cannot_take_all_deliveries(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a, stage.connect(bob) as b:
        for _ in range(MOST_PER_USER // 50):
            answers = await asyncio.gather(*(_open(a) for _ in range(50)))
            assert all(answer == {"after": 0} for answer in answers)
        assert _code(await _open(a)) == "limit-reached"
        assert await _open(b) == {"after": 0}
        assert stage.plane.status().consumers == MOST_PER_USER + 1
        await stage.plane.withdraw(alice.user, ROOM)
        assert stage.plane.status().consumers == 1


async def test_a_delivery_takes_the_place_of_the_one_before(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a, stage.connect(bob) as b:
        first = await a.read()
        second = {"room": ROOM, "token": secrets.token_urlsafe(16), "after": 0, "instead": first.token}
        assert await b.ask({**second, "token": secrets.token_urlsafe(16)}) == {"after": 0}
        assert stage.plane.status().consumers == 2  # users cannot replace each other's deliveries
        assert await a.ask(second) == {"after": 0}
        assert stage.plane.status().consumers == 2
        assert await a.ask({**second, "token": secrets.token_urlsafe(16)}) == {"after": 0}  # it is gone already
        assert stage.plane.status().consumers == 3


async def test_who_asks_when_too_many_do_is_told_to_ask_again(stage: Stage) -> None:
    """After an outage all readers send requests at once. One user alone cannot exhaust the limit."""
    members = [stage.member(ROOM) for _ in range(3)]
    async with stage.connect(members[0]) as a, stage.connect(members[1]) as b, stage.connect(members[2]) as c:
        while not stage.policy.asked.empty():
            stage.policy.asked.get_nowait()
        stage.policy.gate.clear()
        asking = []
        for greedy in (a, b):
            asking += [asyncio.create_task(_open(greedy)) for _ in range(MOST_OF_ONE)]
            for _ in range(MOST_OF_ONE):
                assert await stage.policy.asked.get() == greedy.member.user
            assert _code(await _open(greedy)) == BrokerUnavailableError.code
        assert _code(await _open(c)) == BrokerUnavailableError.code
        stage.policy.gate.set()
        assert await asyncio.gather(*asking) == [{"after": 0}] * MOST_AT_ONCE
        assert await _open(c) == {"after": 0}


async def test_who_asks_without_a_pause_is_told_to_ask_again(stage: Stage) -> None:
    async with stage.connect(stage.member(ROOM)) as mallory, stage.connect(stage.member(ROOM)) as b:
        answered = 0
        while True:
            codes = [_code(answer) for answer in await asyncio.gather(*(mallory.ask({}) for _ in range(MOST_OF_ONE)))]
            answered += codes.count("invalid-input")
            if BrokerUnavailableError.code in codes:
                break
        assert answered >= OPENED_AT_ONCE
        assert await _open(b) == {"after": 0}


async def _open(connection: Connection) -> dict[str, object]:
    return await connection.ask({"room": ROOM, "token": secrets.token_urlsafe(16), "after": 0})


async def test_a_slow_reader_gets_everything_in_order(stage: Stage) -> None:
    """The backlog exceeds `MAX_PENDING`, so flow control has to work across accounts."""
    count, at_once = 360, 20
    filling = b"x" * 200_000
    assert count * len(filling) > MAX_PENDING
    async with stage.connect(stage.member(ROOM)) as a, stage.connect(stage.member(ROOM)) as b:
        # Publish first: nats-server delivers nothing from a stream while it has frames to store.
        for first in range(0, count, at_once):
            bodies = [b"%06d" % number + filling for number in range(first, first + at_once)]
            await asyncio.gather(*(b.publish(data=body) for body in bodies))
        reading = await a.read()
        for number in range(count):
            frame = await reading.next()
            assert frame.data[:6] == b"%06d" % number
            assert frame.reply.split(".")[5] == str(number + 1)
        assert reading.flow_answers > 0


async def test_an_ended_delivery_is_forgotten(stage: Stage) -> None:
    alice = stage.member(ROOM)
    async with stage.connect(alice) as a:
        await a.read()
        assert stage.plane.status().consumers == 1
        await stage.plane.withdraw(alice.user, ROOM)
        await eventually(lambda: stage.plane.status().consumers == 0)


async def test_a_delivery_that_is_falsely_said_to_have_ended_does_end(stage: Stage) -> None:
    """A late advisory about an earlier consumer with the same token must not leave an untracked one."""
    async with stage.connect(stage.member(ROOM)) as a:
        reading = await a.read()
        daemon = await stage.plane.core_dial()
        await daemon.publish(f"$JS.EVENT.ADVISORY.CONSUMER.DELETED.{STREAM}.{reading.token}", b"{}")
        await daemon.flush()
        await daemon.close()
        await eventually(lambda: stage.plane.status().consumers == 0)
        async with stage.connect(stage.member(ROOM)) as b:
            await b.publish(data=b"too late")
            assert await (await b.read()).bodies(1) == [b"too late"]
        assert reading.waiting == 0


async def test_nothing_is_remembered_of_deliveries_that_were_ended(stage: Stage) -> None:
    reader = stage.member()
    stage.policy.readers[reader.user] = {ROOM}
    session = stage.plane.supervisor.running()
    deliveries = session.deliveries
    async with stage.connect(reader) as r:
        for _ in range(5):
            await r.read()
        await stage.plane.withdraw(reader.user, ROOM)
        await r.closed.wait()
    assert [name for name, kept in vars(deliveries).items() if isinstance(kept, set | dict) and kept] == []


async def test_an_event_that_comes_as_the_server_ends_leaves_no_work(stage: Stage) -> None:
    session = stage.plane.supervisor.running()
    async with stage.connect(stage.member(ROOM)) as a:
        reading = await a.read()
    await stage.plane.stop()
    session.deliveries.gone(reading.token)
    await eventually(lambda: "consumer deletion retry" not in {task.get_name() for task in asyncio.all_tasks()})

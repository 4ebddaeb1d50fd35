"""The audit log and its rate limits."""

import asyncio
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.integration.server.services.running import Node
from tests.support.builders import user
from unibus.crypto.encoding import dump_json
from unibus.errors import ForbiddenError, SignatureMissingError, StorageUnavailableError, UnknownUserError
from unibus.model.wire import AuditEntry
from unibus.server.services.audit import NOBODY, Audit
from unibus.server.services.log_throttle import (
    ACTOR_AT_ONCE,
    REMEMBERED,
    STRANGERS_AT_ONCE,
    USERS_AT_ONCE,
    WITHIN,
    Allowance,
    Refusals,
)
from unibus.server.store.interface import Append


class Trail:
    """An audit log with a settable clock."""

    def __init__(self, node: Node) -> None:
        self.now = 1000.0
        self.audit = Audit(node.store, "timed", lambda: self.now)

    def refuse(self, actor: str, times: int = 1, *, stranger: bool = False) -> None:
        for _ in range(times):
            error = SignatureMissingError() if actor == NOBODY else UnknownUserError() if stranger else ForbiddenError()
            self.audit.refused("GET /v1/rooms", error, actor=actor, stranger=stranger)

    async def entries(self) -> list[AuditEntry]:
        await self.audit.close()
        return await self.audit.read(0, 2000)


async def test_a_trail_does_not_go_on_ending_when_the_clock_was_ahead(node: Node) -> None:
    trail = Trail(node)
    await trail.audit.end_now()
    trail.now += 3600
    trail.refuse(user("bob"), 1)
    await trail.audit.close()
    await trail.audit.end_now()
    assert [entry.at for entry in await trail.entries()] == [4600.0]
    trail.now -= 3600
    await trail.audit.end_now()
    await trail.audit.end_now()
    assert [(entry.at, entry.action) for entry in await trail.entries()][1:] == [(1000.0, "clock.back")]


def test_an_allowance_comes_back_within_an_hour() -> None:
    allowance = Allowance(2)
    assert [allowance.take(at) for at in (100.0, 101.0, 102.0, 1899.0)] == [True, True, False, False]
    assert [allowance.take(at) for at in (1901.0, 1902.0, 9000.0, 9000.0, 9000.0)] == [True, False, True, True, False]


def test_a_clock_that_goes_back_gives_nothing_and_takes_nothing() -> None:
    allowance = Allowance(2)
    assert [allowance.take(at) for at in (9000.0, 100.0, 100.0, 1901.0)] == [True, True, False, True]


@given(st.lists(st.floats(0.0, 1000.0), max_size=2000))
def test_however_often_somebody_is_refused_a_day_has_its_bound(pauses: list[float]) -> None:
    allowance = Allowance(STRANGERS_AT_ONCE)
    times = list(accumulate(pauses, initial=0.0))
    noted = sum(allowance.take(at) for at in times)
    assert noted <= STRANGERS_AT_ONCE * (1 + times[-1] / WITHIN) + 1e-6


async def test_strangers_do_not_use_up_what_is_noted_of_users(node: Node) -> None:
    trail = Trail(node)
    trail.refuse(NOBODY, STRANGERS_AT_ONCE + 600)
    trail.refuse(user("bob"))
    entries = await trail.entries()
    assert [entry.actor for entry in entries] == [NOBODY] * STRANGERS_AT_ONCE + [user("bob")]
    assert entries[-1].left_out == 0
    trail.now += 60
    trail.refuse(NOBODY)
    assert (await trail.entries())[-1].left_out == 600


async def test_one_member_hides_no_refusal_of_another(node: Node) -> None:
    trail = Trail(node)
    trail.refuse(user("eve"), 2 * USERS_AT_ONCE)
    trail.refuse(user("bob"), ACTOR_AT_ONCE)
    entries = await trail.entries()
    assert [entry.actor for entry in entries] == [user("eve")] * ACTOR_AT_ONCE + [user("bob")] * ACTOR_AT_ONCE
    assert {entry.left_out for entry in entries} == {0}
    await trail.audit.done("room.rename", actor=user("bob"))
    await trail.audit.done("room.rename", actor=user("eve"))
    bob, eve = (await trail.entries())[-2:]
    assert (bob.actor, bob.left_out) == (user("bob"), 0)
    assert (eve.actor, eve.left_out) == (user("eve"), 2 * USERS_AT_ONCE - ACTOR_AT_ONCE)


async def test_identities_that_anybody_can_make_count_as_one(node: Node) -> None:
    trail = Trail(node)
    made_up = [user(f"made up {number}") for number in range(USERS_AT_ONCE)]
    for actor in made_up:
        trail.refuse(actor, stranger=True)
    trail.refuse(user("bob"))
    entries = await trail.entries()
    assert [entry.actor for entry in entries] == [*made_up[:STRANGERS_AT_ONCE], user("bob")]


async def test_what_was_left_out_is_told_of_by_the_next_entry_that_is_written(node: Node) -> None:
    trail = Trail(node)
    trail.refuse(user("bob"), ACTOR_AT_ONCE + 5)
    await trail.audit.close()

    with pytest.raises(StorageUnavailableError), trail.audit.entry("room.rename", actor=user("bob")):
        raise StorageUnavailableError("the disk is full")
    await trail.audit.done("room.rename", actor=user("bob"))
    entries = await trail.entries()
    assert [entry.left_out for entry in entries] == [0] * ACTOR_AT_ONCE + [5]


async def test_who_waits_hears_of_the_next_entry_also_of_one_written_with_a_record(node: Node) -> None:
    trail = Trail(node)
    waiting = asyncio.create_task(trail.audit.wait(0, 20))
    record = Append("room/x", 1, b"record")
    with trail.audit.entry("room.create", actor=user("bob"), log="room/x") as entry:
        await node.store.append(record, entry)
    await waiting
    (found,) = await trail.audit.read(0, 9)
    assert (found.number, found.action, found.facts) == (1, "room.create", {"log": "room/x"})
    await trail.audit.wait(1, 0.01)  # a timeout is not an error


async def test_a_trail_of_an_earlier_version_reads_as_ever(node: Node) -> None:
    old = {"number": 1, "at": 1.0, "actor": NOBODY, "action": "a", "target": None, "origin": "-", "outcome": "ok"}
    await node.store.append(Append("audit/timed", 1, dump_json(old | {"facts": {}})))
    trail = Trail(node)
    await trail.audit.done("b", actor=NOBODY)
    assert [(entry.number, entry.action) for entry in await trail.entries()] == [(1, "a"), (2, "b")]


def test_all_users_together_cannot_fill_the_disk() -> None:
    refusals = Refusals()
    crowd = [f"U{number}" for number in range(50)]
    noted = [refusals.take(actor, 1000.0) for _ in range(ACTOR_AT_ONCE) for actor in crowd]
    assert sum(noted) == USERS_AT_ONCE
    assert sum(refusals.left_out(actor) for actor in crowd) == len(noted) - USERS_AT_ONCE


def test_the_memory_of_actors_is_bounded_and_loses_no_number() -> None:
    refusals = Refusals()
    for _ in range(ACTOR_AT_ONCE + 7):
        refusals.take("first", 1000.0)
    for number in range(2 * REMEMBERED):
        refusals.take(f"U{number}", 1000.0)
    assert len(refusals) == REMEMBERED
    assert refusals.left_out("first") == 0
    assert refusals.left_out(None) >= 7

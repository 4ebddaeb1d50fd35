"""The audit log and its rate limits."""

import asyncio
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.integration.server.services.harness import ServiceHarness
from tests.support.builders import user
from unibus._errors import SignatureMissingError, StorageUnavailableError
from unibus.errors import ForbiddenError, UnknownUserError
from unibus.model.api.schemas import AuditEntry
from unibus.server.services.audit import ANONYMOUS, LONG_TERM_BURST, AuditLog
from unibus.server.services.limits.log_throttle import (
    ACTOR_BURST,
    ALL_USERS_BURST,
    MAX_ACTORS,
    REFILL_INTERVAL,
    UNKNOWN_CLIENTS_BURST,
    LogBudget,
    LogThrottle,
)
from unibus.server.store.interface import Append


class TimedAuditLog:
    """An audit log with a settable clock."""

    def __init__(self, node: ServiceHarness) -> None:
        self.now = 1000.0
        self.audit = AuditLog(node.store, "timed", lambda: self.now)

    def reject(self, actor: str, times: int = 1, *, unknown_client: bool = False) -> None:
        for _ in range(times):
            error = (
                SignatureMissingError()
                if actor == ANONYMOUS
                else UnknownUserError()
                if unknown_client
                else ForbiddenError()
            )
            self.audit.record_rejection("GET /v1/rooms", error, actor=actor, unknown_client=unknown_client)

    async def entries(self) -> list[AuditEntry]:
        await self.audit.close()
        return await self.audit.read(0, 2000)


async def test_clock_correction_is_recorded_once(node: ServiceHarness) -> None:
    log = TimedAuditLog(node)
    await log.audit.record_clock_correction()
    log.now += 3600
    log.reject(user("bob"), 1)
    await log.audit.close()
    await log.audit.record_clock_correction()
    assert [entry.at for entry in await log.entries()] == [4600.0]
    log.now -= 3600
    await log.audit.record_clock_correction()
    await log.audit.record_clock_correction()
    assert [(entry.at, entry.action) for entry in await log.entries()][1:] == [(1000.0, "clock.correct")]


def test_budget_refills_within_an_hour() -> None:
    budget = LogBudget(2)
    assert [budget.try_acquire(at) for at in (100.0, 101.0, 102.0, 1899.0)] == [True, True, False, False]
    assert [budget.try_acquire(at) for at in (1901.0, 1902.0, 9000.0, 9000.0, 9000.0)] == [
        True,
        False,
        True,
        True,
        False,
    ]


def test_budget_tolerates_clock_going_back() -> None:
    budget = LogBudget(2)
    assert [budget.try_acquire(at) for at in (9000.0, 100.0, 100.0, 1901.0)] == [True, True, False, True]


@given(st.lists(st.floats(0.0, 1000.0), max_size=2000))
def test_budget_bounds_any_event_sequence(pauses: list[float]) -> None:
    budget = LogBudget(UNKNOWN_CLIENTS_BURST)
    times = list(accumulate(pauses, initial=0.0))
    allowed = sum(budget.try_acquire(at) for at in times)
    assert allowed <= UNKNOWN_CLIENTS_BURST * (1 + times[-1] / REFILL_INTERVAL) + 1e-6


@pytest.mark.parametrize("actor", [ANONYMOUS, user("bob")], ids=["stranger", "user"])
async def test_endless_rejections_slow_to_one_entry_an_hour(node: ServiceHarness, actor: str) -> None:
    log = TimedAuditLog(node)
    hours = 30
    for _ in range(hours):
        log.reject(actor, ACTOR_BURST)
        log.now += 3600
    log.reject(actor)
    log.reject(user("eve"))
    *entries, other = await log.entries()
    assert len(entries) == LONG_TERM_BURST + hours
    assert sum(1 + entry.suppressed for entry in entries) == hours * ACTOR_BURST + 1
    assert other.actor == user("eve")


async def test_unknown_clients_do_not_drain_user_budgets(node: ServiceHarness) -> None:
    log = TimedAuditLog(node)
    log.reject(ANONYMOUS, UNKNOWN_CLIENTS_BURST + 600)
    log.reject(user("bob"))
    entries = await log.entries()
    assert [entry.actor for entry in entries] == [ANONYMOUS] * UNKNOWN_CLIENTS_BURST + [user("bob")]
    assert entries[-1].suppressed == 0
    log.now += 60
    log.reject(ANONYMOUS)
    assert (await log.entries())[-1].suppressed == 600


async def test_user_cannot_suppress_rejections_of_others(node: ServiceHarness) -> None:
    log = TimedAuditLog(node)
    log.reject(user("eve"), 2 * ALL_USERS_BURST)
    log.reject(user("bob"), ACTOR_BURST)
    entries = await log.entries()
    assert [entry.actor for entry in entries] == [user("eve")] * ACTOR_BURST + [user("bob")] * ACTOR_BURST
    assert {entry.suppressed for entry in entries} == {0}
    await log.audit.record("room.rotate", actor=user("bob"))
    await log.audit.record("room.rotate", actor=user("eve"))
    bob, eve = (await log.entries())[-2:]
    assert (bob.actor, bob.suppressed) == (user("bob"), 0)
    assert (eve.actor, eve.suppressed) == (user("eve"), 2 * ALL_USERS_BURST - ACTOR_BURST)


async def test_unknown_keys_share_one_budget(node: ServiceHarness) -> None:
    log = TimedAuditLog(node)
    random_keys = [user(f"made up {number}") for number in range(ALL_USERS_BURST)]
    for actor in random_keys:
        log.reject(actor, unknown_client=True)
    log.reject(user("bob"))
    entries = await log.entries()
    assert [entry.actor for entry in entries] == [*random_keys[:UNKNOWN_CLIENTS_BURST], user("bob")]


async def test_suppressed_count_survives_failed_write(node: ServiceHarness) -> None:
    log = TimedAuditLog(node)
    log.reject(user("bob"), ACTOR_BURST + 5)
    await log.audit.close()

    with pytest.raises(StorageUnavailableError), log.audit.prepare_entry("room.rotate", actor=user("bob")):
        raise StorageUnavailableError("the disk is full")
    await log.audit.record("room.rotate", actor=user("bob"))
    entries = await log.entries()
    assert [entry.suppressed for entry in entries] == [0] * ACTOR_BURST + [5]


async def test_unwritten_rejection_is_counted(node: ServiceHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    async def time_out(*_changes: Append) -> None:
        raise StorageUnavailableError("the write timed out behind other writes")

    log = TimedAuditLog(node)
    monkeypatch.setattr(node.store, "append", time_out)
    log.reject(user("bob"), 3)
    await log.audit.close()
    monkeypatch.undo()
    await log.audit.record("room.rotate", actor=user("bob"))
    assert [entry.suppressed for entry in await log.entries()] == [3]


async def test_wait_wakes_on_entry_written_with_record(node: ServiceHarness) -> None:
    log = TimedAuditLog(node)
    waiter = asyncio.create_task(log.audit.wait(0, 20))
    record = Append("room/x", 1, b"record")
    with log.audit.prepare_entry("room.create", actor=user("bob"), log="room/x") as entry:
        await node.store.append(record, entry)
    await waiter
    (stored_entry,) = await log.audit.read(0, 9)
    assert (stored_entry.number, stored_entry.action, stored_entry.details) == (1, "room.create", {"log": "room/x"})
    await log.audit.wait(1, 0.01)  # a timeout is not an error


def test_all_users_share_a_global_budget() -> None:
    throttle = LogThrottle()
    actors = [f"U{number}" for number in range(50)]
    allowed = [throttle.try_acquire(actor, 1000.0) for _ in range(ACTOR_BURST) for actor in actors]
    assert sum(allowed) == ALL_USERS_BURST
    assert sum(throttle.pop_suppressed(actor) for actor in actors) == len(allowed) - ALL_USERS_BURST


def test_eviction_bounds_memory_and_keeps_counts() -> None:
    throttle = LogThrottle()
    for _ in range(ACTOR_BURST + 7):
        throttle.try_acquire("first", 1000.0)
    for number in range(2 * MAX_ACTORS):
        throttle.try_acquire(f"U{number}", 1000.0)
    assert len(throttle) == MAX_ACTORS
    assert throttle.pop_suppressed("first") == 0
    assert throttle.pop_suppressed(None) >= 7

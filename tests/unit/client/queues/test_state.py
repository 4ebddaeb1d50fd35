"""The queue's state machine."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from unibus.client._queues.events import (
    LAST_PLACE,
    NO_PLACE,
    ClaimedJob,
    Failure,
    FirstDelayed,
    Mark,
    Purge,
    Release,
    Snapshot,
    Update,
    encode_event,
    shorten_error,
)
from unibus.client._queues.state import (
    MAX_ACTIVE,
    MAX_DELAYED,
    MAX_FAILED,
    MAX_MARKS,
    MAX_STOPS,
    RECONNECT_TIME,
    QueueState,
    retry_delay,
)
from unibus.client._sending.batching import MAX_MESSAGE_BYTES
from unibus.model.bodies import MAX_ROOM_MEMBERS
from unibus.model.numbering import MAX_NUMBER

JOBS = tuple((f"{number:040x}-0", (number + 1, 0)) for number in range(MAX_FAILED + 10))
IDS = [job_id for job_id, _ in JOBS]


def claimed(count: int = 1) -> QueueState:
    state = QueueState(Snapshot(), 0)
    state.apply(Update(worker="a", lease=30, count=count, claim=JOBS), 0)
    return state


def failure(job_id: str, delay: float | None = None, sender: str = "alice") -> Failure:
    return Failure(id=job_id, sender=sender, attempts=1, error="no", delay=delay)


def test_simultaneous_claims_get_different_jobs() -> None:
    state = claimed(2)
    state.apply(Update(worker="b", lease=30, count=1, claim=JOBS[:4]), 0)
    assert (list(state.held_by("a")), list(state.held_by("b"))) == (IDS[:2], IDS[2:3])


def test_takeover_waits_for_the_lease_and_loses_to_a_renewal() -> None:
    state = claimed()
    state.record_round_trip(15, 15)
    assert state.choose_candidates("b", 1, (), 29) == ((), ())
    takeover = Update(worker="b", lease=30, count=1, reclaim=state.choose_candidates("b", 1, (), 30)[0])
    state.apply(Update(worker="a", lease=30, renew=(IDS[0],)), 30)
    state.apply(takeover, 30)
    assert (state.active[IDS[0]].worker, state.next_due("b")) == ("a", 45)


@pytest.mark.parametrize(("outage", "ends_at"), [(0, 30), (10, 50), (1000, 1045 + RECONNECT_TIME)])
def test_an_outage_does_not_count_against_a_lease(outage: float, ends_at: float) -> None:
    state = claimed()
    state.record_round_trip(14, 14)
    assert [state.needs_round_trip(*case) for case in (("b", 14), ("b", 15), ("a", 15))] == [False, True, False]
    assert state.choose_candidates("b", 1, (), 9999) == ((), ())
    state.record_round_trip(15, 15 + outage)
    assert [bool(state.choose_candidates("b", 1, (), now)[0]) for now in (ends_at - 1, ends_at)] == [False, True]


def test_rejections_use_no_slot_and_a_purge_spares_running_jobs() -> None:
    state, reject = claimed(2), tuple(map(failure, IDS[:4] + IDS[6:7]))
    state.apply(Update(worker="b", lease=30, count=1, claim=JOBS, reject=reject, skip=(IDS[4],)), 0)
    assert (list(state.active), list(state.failed)) == ([*IDS[:2], IDS[5]], IDS[2:4])
    state.apply(Update(worker="a", lease=30, failed=(failure(IDS[0], 4),)), 0)
    state.purge(Purge(waiting=JOBS[9][1], failed=JOBS[2][1]))
    assert (list(state.active), list(state.failed), state.cursor) == ([IDS[1], IDS[5]], IDS[3:4], JOBS[9][1])


def test_sender_cannot_retry_a_rejected_job() -> None:
    state, rejection = claimed(), failure(IDS[1]).model_copy(update={"attempts": 0})
    state.apply(
        Update(worker="a", lease=30, failed=(failure(IDS[0]),), count=1, claim=JOBS[:2], reject=(rejection,)), 0
    )
    state.retry(IDS[:2], 0, only_from="alice")
    assert (list(state.active), list(state.failed)) == (IDS[:1], IDS[1:2])
    state.retry(IDS[:2], 0)
    assert not state.failed


def test_former_holder_can_only_finish_a_job() -> None:
    state = claimed()
    state.apply(Update(worker="b", lease=30, count=1, reclaim=((IDS[0], 1),)), 30)
    state.apply(Update(worker="a", lease=30, failed=(failure(IDS[0]),), renew=(IDS[0],), leave=True), 31)
    assert (state.active[IDS[0]].worker, state.active[IDS[0]].attempts) == ("b", 2)
    state.apply(Update(worker="a", lease=30, done=JOBS[:1]), 32)
    assert not state.active


def test_backoff() -> None:
    assert [retry_delay(attempts, 5, 1) for attempts in range(1, 6)] == [1, 2, 4, 8, None]
    assert retry_delay(9999, 10_000, 1) == 300
    state = claimed()
    state.apply(Update(worker="a", lease=30, failed=(failure(IDS[0], 4),)), 10)
    assert [bool(state.choose_candidates("a", 1, (), now)[0]) for now in (13, 14)] == [False, True]


def test_a_flood_of_failures_displaces_only_its_senders_jobs() -> None:
    state = QueueState(Snapshot(), 0)
    for job in JOBS:
        state.apply(Update(worker="a", lease=30, count=1, claim=(job,)), 0)
        state.apply(Update(worker="a", lease=30, failed=(failure(job[0], sender="bob" if job[1][0] > 1 else "al"),)), 0)
    assert list(state.failed) == [IDS[0], *IDS[11:]]


def test_revoked_device_cannot_delay_jobs_by_rejecting_them() -> None:
    state = QueueState(Snapshot(), 0)
    state.apply(Update(worker="a", lease=30, count=1, claim=JOBS[:1], reject=(failure(IDS[0], 9),)), 0, revoked=True)
    assert (state.choose_candidates("b", 1, (), 0)[0], state.active[IDS[0]].attempts) == (((IDS[0], 1),), 0)


def test_an_update_cannot_inflate_other_workers_checkpoints() -> None:
    state, long = claimed(), "x" * 10_000
    state.apply(Update(worker="a", lease=30, failed=(Failure(id=IDS[0], sender="", attempts=1, error=long),)), 0)
    assert state.failed[IDS[0]].error == shorten_error(long)
    with pytest.raises(ValidationError, match="sender"):
        failure(IDS[0], sender="U" * 57)
    with pytest.raises(ValidationError, match="worker"):
        Update(worker="w" * 41, lease=30)


def test_largest_checkpoint_fits_in_a_frame() -> None:
    assert len(claimed(MAX_ACTIVE + 1).active) == MAX_ACTIVE
    error = shorten_error('"\N{COLLISION SYMBOL}\0' * 500)
    job = ClaimedJob(f"{'f' * 40}-4095", (MAX_NUMBER, 4095), 10**6, 10**9, "w" * 40, 1 / 3, "U" * 56, error)
    job = replace(job, confirmed=True, stops=MAX_STOPS)
    state = QueueState(Snapshot(active=(job,)), 0)
    last = Failure(id=job.id, sender=job.sender, attempts=job.attempts, error=error)
    state.apply(Update(worker=job.worker, lease=30, failed=(last,)), 0)
    failed, erased = (state.failed[job.id],) * MAX_FAILED, (MAX_NUMBER, "h" * 32)
    snapshot = Snapshot(active=(job,) * MAX_ACTIVE, failed=failed, devices=("U" * 56,) * 200, erased=erased)
    snapshot = snapshot.model_copy(update={"workers": ["h" * 32] * MAX_ROOM_MEMBERS})
    assert len(encode_event("q" * 32, snapshot)) < MAX_MESSAGE_BYTES

    def repeat(entry, numbers, due=0):
        return tuple(replace(entry, id=f"{number:040x}-4095", due=due) for number in numbers)

    # Errors are cut once there are many entries, so the worst cases are just before that, and with every place in use.
    marks = (Mark(job.place, job.place, MAX_NUMBER, LAST_PLACE),) * MAX_MARKS
    first = FirstDelayed(job.id, job.place, MAX_NUMBER, job.sender)
    for ordinary_failed, delayed_failed in (300, 0), (MAX_FAILED, MAX_DELAYED):
        entries = {
            "active": repeat(job, range(MAX_ACTIVE)) + repeat(job, range(1000, 1000 + MAX_DELAYED), MAX_NUMBER),
            "failed": repeat(failed[0], range(2000, 2000 + ordinary_failed))
            + repeat(failed[0], range(3000, 3000 + delayed_failed), MAX_NUMBER),
        }
        full = QueueState(snapshot.model_copy(update={"marks": marks, "first_delayed": first, **entries}), 0).snapshot()
        assert len(encode_event("q" * 32, full.model_copy(update={"workers": snapshot.workers}))) < MAX_MESSAGE_BYTES


def test_progress_never_makes_a_checkpoint_too_large():
    error = shorten_error("x" * 500)
    job = ClaimedJob(IDS[0], (MAX_NUMBER, 4095), 10**6, 10**9, "w" * 40, 1 / 3, "U" * 56, error, progress='"' * 200)
    for count, is_kept in (900, True), (MAX_ACTIVE + MAX_DELAYED, False):
        active = tuple(replace(job, id=f"{number:040x}-4095") for number in range(count))
        snapshot = QueueState(Snapshot(active=active, devices=("U" * 56,) * 200), 0).snapshot()
        assert bool(snapshot.active[0].progress) == is_kept
        assert len(encode_event("q" * 32, snapshot)) < MAX_MESSAGE_BYTES


@pytest.mark.parametrize("progress", [5, ["1"], {IDS[0]: 1}, {IDS[0]: "1" * 201}, {IDS[0]: "\0"}])
def test_invalid_progress_is_ignored(progress):
    state = claimed()
    state.apply(Update(worker="a", lease=30, renew=(IDS[0],), progress=progress), 0)
    assert (state.active[IDS[0]].revision, state.active[IDS[0]].progress) == (2, "")


def release(numbers, *, is_rejected=False):
    jobs = tuple((f"{number:040x}-1", (number, 1), 1000) for number in numbers)
    reject = tuple(failure(job_id) for job_id, _, _ in jobs if is_rejected)
    return Release(mark=Mark(NO_PLACE, jobs[-1][1], 1000, LAST_PLACE), jobs=jobs, reject=reject)


def test_delayed_jobs_take_no_place_of_an_ordinary_job(monkeypatch):
    monkeypatch.setattr("unibus.client._queues.state.MAX_ACTIVE_DELAYED", MAX_DELAYED)
    aware, unaware = QueueState(Snapshot(), 0), QueueState(Snapshot(), 0)
    aware.release(release(range(1, 2 * MAX_DELAYED), is_rejected=True), 0)
    aware.release(release(range(2 * MAX_DELAYED, 3 * MAX_DELAYED)), 0)
    aware.release(release([3 * MAX_DELAYED]), 0)  # it does not fit, so the job stays pending
    assert (len(aware.active), len(aware.failed)) == (MAX_DELAYED, MAX_DELAYED)
    assert aware.is_pending((3 * MAX_DELAYED, 1), 1000)
    for state in (aware, unaware):
        state.apply(Update(worker="a", lease=30, count=len(JOBS), claim=JOBS), 0)
        state.apply(Update(worker="a", lease=30, failed=tuple(map(failure, IDS))), 0)
    assert [job for job in aware.failed.values() if not job.due] == list(unaware.failed.values())
    assert (aware.cursor, len(unaware.failed)) == (unaware.cursor, MAX_FAILED)


def test_marks_cannot_inflate_a_checkpoint():
    state = QueueState(Snapshot(), 0)
    for number in range(2 * MAX_MARKS):
        state.release(Release(mark=Mark((number, 0), (number, 5), 1000, LAST_PLACE)), 0)
    assert len(state.marks) == MAX_MARKS
    state.release(release([2 * MAX_MARKS]), 0)
    assert (len(state.marks), len(state.active)) == (1, 1)


@pytest.mark.parametrize(("revoked", "stops"), [(False, MAX_STOPS), (True, 0)])
def test_stops_are_counted_apart_from_attempts(revoked: bool, stops: int) -> None:
    state = claimed()
    for _ in range(2 * MAX_STOPS):
        state.apply(Update(worker="a", lease=30, leave=True), 0, revoked=revoked)
        state.apply(Update(worker="a", lease=30, count=1, reclaim=((IDS[0], state.active[IDS[0]].revision),)), 0)
    [job] = Snapshot.model_validate_json(state.snapshot().model_dump_json()).active
    assert (job.attempts, job.stops) == (1, stops)


_ids = st.lists(st.sampled_from(IDS[:4]), max_size=2).map(tuple)
_updates = st.builds(
    Update,
    worker=st.sampled_from("ab"),
    lease=st.just(30.0),
    done=st.lists(st.sampled_from(JOBS[:4]), max_size=1).map(tuple),
    failed=st.lists(st.builds(failure, st.sampled_from(IDS[:4]), st.sampled_from([None, 1.0])), max_size=1).map(tuple),
    renew=_ids,
    count=st.integers(0, 2),
    reclaim=st.lists(st.tuples(st.sampled_from(IDS[:4]), st.integers(1, 3)), max_size=2).map(tuple),
    claim=st.just(JOBS[:4]),
    reject=_ids.map(lambda ids: tuple(map(failure, ids))),
    skip=_ids,
    leave=st.booleans(),
)


@given(st.lists(_updates, max_size=6), st.lists(_updates, max_size=6))
def test_checkpoint_and_clock_do_not_change_the_outcome(before: list[Update], after: list[Update]) -> None:
    old = QueueState(Snapshot(), 0)
    for update in before:
        old.apply(update, 0)
    new = QueueState(Snapshot.model_validate_json(old.snapshot().model_dump_json()), 1e6)
    for update in after:
        old.apply(update, 0)
        new.apply(update, 2e6)
    assert new.snapshot() == old.snapshot()

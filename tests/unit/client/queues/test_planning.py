"""Which jobs a worker asks for, who asks first, and what a failure tells the room."""

import pytest

from unibus.client._checkpoint import Checkpoint
from unibus.client._queues.backlog import Backlog
from unibus.client._queues.claim_order import MAX_WAIT, ClaimOrder
from unibus.client._queues.events import LAST_PLACE, NO_PLACE, Failure, Mark, Release, Snapshot, Update
from unibus.client._queues.failures import hide_secrets
from unibus.client._queues.planner import ClaimPlanner, Need
from unibus.client._queues.schedule import Schedule
from unibus.client._queues.state import QueueState
from unibus.client._queues.verdicts import Run
from unibus.client.messages import FrameInfo, iter_frame_messages

JOB = f"{'a' * 40}-0"
OTHER_JOB = f"{'b' * 40}-0"


def test_ordinary_and_delayed_jobs_take_turns():
    state = QueueState(Snapshot(), 0)
    delayed = tuple((f"{'d' * 40}-{offset}", (1, offset), 5) for offset in range(6))
    state.release(Release(mark=Mark(NO_PLACE, (1, 99), 5, LAST_PLACE), jobs=delayed), 0)
    backlog = Backlog(NO_PLACE)
    frame = FrameInfo("e" * 40, checkpoint=Checkpoint(2), size=3)
    for message in iter_frame_messages("room", "ada", "ada", None, frame, [b"job"] * 3, 0, None):
        backlog.add(message)
    planner = ClaimPlanner("w", lambda _: Run(), lambda _: None)
    schedule = Schedule(NO_PLACE, lambda _: True)

    turns = []
    for _ in range(9):
        plan = planner.plan(state, backlog, schedule, Need(1, now=1, clock=5, has_results=False, must_renew=False))
        state.apply(Update(worker="w", lease=30, count=1, reclaim=plan.reclaim, claim=plan.claim), 0)
        (job,) = state.held_by("w").values()
        turns.append("delayed" if job.due else "ordinary")
        state.apply(Update(worker="w", lease=30, done=((job.id, NO_PLACE),)), 0)
        backlog.take_through(state.cursor)
    assert turns == ["delayed", "ordinary"] * 3 + ["delayed"] * 3


def order_after(*updates):
    order = ClaimOrder(QueueState(Snapshot(), 0))
    for worker, fields in updates:
        order.record(Update(worker=worker, lease=30, count=1, **fields))
    return order


def failed(job_id):
    return {"failed": (Failure(id=job_id, sender="", attempts=1, error="no", delay=1),)}


def test_retry_goes_to_another_worker_even_after_a_success():
    updates = [("b", failed(OTHER_JOB)), ("a", failed(JOB)), ("a", {"done": ((f"{'c' * 40}-0", NO_PLACE),)})]
    assert [order_after(*updates).take_turn(worker, 1, 0, JOB) for worker in "ab"] == [False, True]
    assert [order_after(*updates).take_turn(worker, 1, 0) for worker in "ab"] == [True, False]


def test_failing_worker_waits_only_for_idle_workers_and_not_for_ever():
    assert order_after(("a", failed(JOB))).take_turn("a", 1, 0, JOB)
    order = order_after(("dead", {}), ("a", failed(JOB)))
    assert [order.take_turn("a", 9, now, JOB) for now in (0, MAX_WAIT / 2, MAX_WAIT)] == [False, False, True]


@pytest.mark.parametrize(
    ("text", "shared"),
    [
        ("500, url='https://h/v1?api_key=abc&page=2'", "500, url='https://h/v1?api_key=***&page=***'"),
        ("with url: /send?key=a,b'c (Caused by x)", "with url: /send?key=*** (Caused by x)"),
        ("redis://:p/w@d@host:6379/0 is down", "redis://***@host:6379/0 is down"),
        ("https://token@host/repo.git", "https://***@host/repo.git"),
        ("['mysql', '--password', 'a b', '--db-password=c']", "['mysql', '--password', ***, '--db-password=***']"),
        ("PGPASSWORD=abc psql 'host=db password=abc'", "PGPASSWORD=*** psql 'host=db password=***'"),
        ("bad login {'user': 'shop', 'password': 'abc'}", "bad login {'user': 'shop', 'password': ***}"),
    ],
)
def test_secrets_are_hidden(text, shared):
    assert hide_secrets(text) == shared


@pytest.mark.parametrize(
    "text", ["invalid token: expected a=1 & b=2?", "https://host:8443/@ada is gone", "password is too short"]
)
def test_other_errors_stay_whole(text):
    assert hide_secrets(text) == text

"""Decides which jobs a worker claims or releases next. No I/O or clocks."""

from collections.abc import Callable, Container
from dataclasses import dataclass
from typing import NamedTuple

from unibus.client._queues.backlog import MAX_REFUSALS, Backlog
from unibus.client._queues.events import DelayedRef, Failure, JobRef, Release
from unibus.client._queues.schedule import Schedule
from unibus.client._queues.state import QueueState
from unibus.client._queues.verdicts import Refuse, Skip, Verdict
from unibus.client.messages import Message

MAX_RELEASED = 100  # at a time, because checkpoints list them


class Need(NamedTuple):
    """A worker's situation.

    Attributes:
        slots: How many jobs the worker can start.
        now: Its monotonic time, in seconds.
        clock: The time up to which delayed jobs are due, in Unix milliseconds.
        has_results: Whether it has results to report.
        must_renew: Whether its next event must renew its leases.
        done: The jobs that its next update reports as done. A failure does not count: it is void after a lost lease.
    """

    slots: int
    now: float
    clock: int
    has_results: bool
    must_renew: bool
    done: Container[str] = ()


@dataclass(frozen=True, slots=True)
class Claim:
    """The fields of an `Update` that ask for jobs."""

    reclaim: tuple[tuple[str, int], ...] = ()
    claim: tuple[JobRef, ...] = ()
    reject: tuple[Failure, ...] = ()
    skip: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.reclaim or self.claim)


class ClaimPlanner:
    """Plans the claims and releases of one worker. Delayed and ordinary jobs take turns.

    Args:
        worker: The worker's id.
        check: Decides whether a job is run.
        check_sender: Returns why no job from a message's device is run, or None.
        ordered: Whether the worker takes an ordinary job only when all earlier ones have ended.

    Attributes:
        takeovers: The jobs that were last claimed because another worker's lease had expired.
    """

    def __init__(
        self,
        worker: str,
        check: Callable[[Message], Verdict],
        check_sender: Callable[[Message], str | None],
        *,
        ordered: bool = False,
    ) -> None:
        self.takeovers: set[str] = set()
        self._worker = worker
        self._check = check
        self._check_sender = check_sender
        self._ordered = ordered
        self._has_served_delayed = False

    def plan(self, state: QueueState, backlog: Backlog, schedule: Schedule, need: Need) -> Claim | Release:
        """Return a claim, which may be empty, or the release that must precede a claim."""
        plan: Claim | Release = self._plan_ordinary(state, backlog, need)
        is_ordinary_turn = self._has_served_delayed and plan
        delayed = self._plan_delayed(state, schedule, need) if need.slots and not is_ordinary_turn else None
        self._has_served_delayed = delayed is not None
        plan = delayed or plan
        if isinstance(plan, Claim) and plan.reclaim:
            self.takeovers &= state.held_by(self._worker).keys()
            self.takeovers.update(key for key, _ in plan.reclaim if state.active[key].worker)
        return plan

    def _plan_ordinary(self, state: QueueState, backlog: Backlog, need: Need) -> Claim:
        if self._ordered and need.slots:
            reclaim, waiting = state.choose_next(self._worker, backlog, need.now, need.done)
        else:
            reclaim, waiting = state.choose_candidates(self._worker, need.slots, backlog, need.now)
        claim, refused = backlog.screen(min(need.slots, len(waiting)), len(waiting), self._check)
        reject = tuple(
            Failure(id=job.id, sender=job.sender_id, attempts=0, error=verdict.reason)
            for job, verdict in refused
            if isinstance(verdict, Refuse)
        )
        skip = tuple(job.id for job, verdict in refused if isinstance(verdict, Skip))
        return Claim(reclaim, claim, reject, skip)

    def _plan_delayed(self, state: QueueState, schedule: Schedule, need: Need) -> Claim | Release | None:
        # A claim never names both sorts. A worker that knows no delayed jobs would grant more of the ordinary ones.
        if state.marks and (reclaim := state.choose_released(self._worker, need.slots, need.now, need.clock)):
            return Claim(reclaim)
        # A release carries neither results nor renewals.
        if need.must_renew or (need.has_results and self._has_served_delayed):
            return None
        return self._plan_release(state, schedule, need.clock)

    def _plan_release(self, state: QueueState, schedule: Schedule, clock: int) -> Release | None:
        if schedule.find_next_due() > clock:
            return None
        space = min(MAX_RELEASED, state.count_release_slots())
        jobs = list[DelayedRef]()
        reject = list[Failure]()
        last_mark = None
        for job, mark in schedule.list_due(state.through, clock):
            if len(jobs) - len(reject) >= space or len(reject) >= MAX_REFUSALS:
                break
            last_mark = mark
            jobs.append((job.id, job.place, job.due))
            if reason := self._check_sender(job.origin):
                reject.append(Failure(id=job.id, sender=job.origin.sender_id, attempts=0, error=reason))
        if last_mark is None or state.merge_mark(last_mark) is None:
            return None
        return Release(mark=last_mark, jobs=tuple(jobs), reject=tuple(reject))

"""Seeded histories of real workers, with kills, restarts, revocations, wrong clocks and workers that know no delays.

`SEEDS=100-499` runs other histories.
"""

import asyncio
import logging
import os
from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from random import Random

import pytest

from tests.support.virtual_room import (
    EPOCH,
    VIRTUAL_TIME,
    WORKER,
    UnawareLog,
    VirtualLog,
    VirtualLoop,
    VirtualRoom,
    clock_error,
    true_time,
)
from unibus._util.tasks import cancel_tasks
from unibus.client._queues.events import LAST_PLACE, NO_PLACE, Mark, Purge, Retry, Update, encode_event, parse_event
from unibus.client._queues.verdicts import run_unless
from unibus.client._queues.worker import JobSteps, Limits, Worker
from unibus.client.messages import START, Bookmark, due_of, encode_message
from unibus.client.outages import retry_outages
from unibus.errors import JobError

YEAR = 365 * 86_400
STEPS = 120
FIRST_SEED, LAST_SEED = map(int, os.environ.get("SEEDS", "0-11").split("-"))
SMALL_LIMITS = {
    "state.MAX_ACTIVE": 8,
    "state.MAX_FAILED": 3,
    "state.MAX_DELAYED": 5,
    "state.MAX_ACTIVE_DELAYED": 5,
    "planner.MAX_RELEASED": 3,
    "schedule.MAX_KEPT": 8,
    "message_cache.MAX_BYTES": 8000,
    "delayed._FIRST_WINDOW": 4,
    "worker.CHECKPOINT_FRAMES": 12,
}


@dataclass
class Attempt:
    log: VirtualLog
    outcome: str = "interrupted"


class History:
    """Random events, and a record of what the handlers did."""

    def __init__(self, seed):
        self.random = Random(seed)  # noqa: S311 - a seeded history
        self.room = VirtualRoom(self.random)
        self.has_unaware_workers = seed % 2 == 1
        self.has_wrong_node_clock = seed % 4 == 2
        self.is_calm = False
        self.jobs = []
        self.attempts = defaultdict(list)
        self.purges = []
        self.faults = []
        self.workers = {}
        self.tasks = []

    def start_worker(self):
        is_unaware = self.has_unaware_workers and not self.is_calm and self.random.random() < 0.4
        log = (UnawareLog if is_unaware else VirtualLog)(self.room, f"device{len(self.tasks)}")
        error = 0 if self.is_calm else self.random.choice([0, 0, 0, 2, -2, 60, -60, YEAR, -YEAR])
        self.workers[log] = asyncio.create_task(self._work(log, error, self.random.choice([1, 2, 4])))
        self.tasks.append(self.workers[log])

    async def _work(self, log, error, concurrency):
        clock_error.set(error)
        reopen = partial(log.open, Bookmark(START))
        steps = JobSteps(
            lambda job: run_unless(refuse_stranger(job)), refuse_stranger, partial(self._handle, log), None
        )
        limits = Limits(concurrency, attempts=3, backoff=1, lease=30)
        await Worker(log, await retry_outages(reopen), reopen, steps, limits, asyncio.Event()).run()

    async def _handle(self, log, job):
        attempts = self.attempts[job.id]
        both_clocks_are_fast = self.has_wrong_node_clock and clock_error.get() > 0
        if true_time() * 1000 < due_of(job) and not both_clocks_are_fast:
            self.faults.append(f"job {job.position} ran early")
        if attempts and attempts[-1].outcome != "failed" and attempts[-1].log in self.workers:
            self.faults.append(f"job {job.position} ran again without a failure or a death")
        if self._count_frames_since_done(job) > 50:
            self.faults.append(f"job {job.position} ran again after it was done")
        attempts.append(attempt := Attempt(log))
        await asyncio.sleep(self.random.choice([0, 0, 0.1, 3]))
        if not self.is_calm and self.random.random() < 0.2:
            attempt.outcome = "failed"
            raise JobError("no luck", retry=self.random.random() < 0.6)
        attempt.outcome = "done"

    def _count_frames_since_done(self, job):
        if not self.attempts[job.id]:
            return 0
        for message, *_ in self.room.frames[job.position.sequence :]:
            if (
                job.id.encode() in message.data
                and isinstance(event := parse_event(message), Update)
                and job.id in dict(event.done)
            ):
                return len(self.room.frames) - message.position.sequence
        return 0

    def send_jobs(self):
        def encode_job():
            delay = self.random.choice([None, None, None, 0.5, 2, 10, 60, 200, -100, -YEAR, 50 * YEAR])
            due = None if delay is None else int((true_time() + delay * self.random.uniform(0.5, 1)) * 1000)
            return encode_message("job", None, None, "q", _due=due)

        sender = self.random.choice(["shop", "shop", "shop", "shop", "stranger"])
        self.jobs += self.room.store(sender, sender, [encode_job() for _ in range(self.random.choice([1, 1, 2, 8]))])

    def end_worker(self, *, is_killed):
        log = self.random.choice(list(self.workers))
        self.workers.pop(log).cancel()
        log.is_dead = is_killed  # otherwise the worker gives its jobs back
        self.start_worker()
        return log

    def restart_all(self):
        for log, task in self.workers.items():
            log.is_dead = True
            task.cancel()
        self.workers = {}
        for _ in range(self.random.randint(1, 4)):
            self.start_worker()

    def revoke_worker(self):
        self.room.revoke(self.end_worker(is_killed=True).device)

    def cancel_job(self):
        if self.jobs:
            self.room.deleted.add(self.random.choice(self.jobs).id)

    def purge_due_jobs(self):
        self.purges.append(Mark(NO_PLACE, (len(self.room.frames), 2**31), int(true_time() * 1000), LAST_PLACE))
        self.room.store(WORKER, "console", [encode_event("q", Purge(delayed=self.purges[-1]))])

    def retry_failed_jobs(self):
        failed = [key for key, attempts in self.attempts.items() if attempts and attempts[-1].outcome == "failed"]
        self.room.store(WORKER, "console", [encode_event("q", Retry(jobs=tuple(failed)))])

    def move_node_clock(self):
        if self.has_wrong_node_clock:
            self.room.clock_error = self.random.choice([0, 0, -60, 60, YEAR])

    async def play(self):
        """Play the history, let healthy workers finish, and return the queue's last state."""
        weights = {
            self.send_jobs: 60,
            partial(self.end_worker, is_killed=True): 6,
            partial(self.end_worker, is_killed=False): 4,
            self.restart_all: 2,
            self.revoke_worker: 2,
            self.cancel_job: 4,
            self.purge_due_jobs: 0.5,
            self.retry_failed_jobs: 3,
            self.move_node_clock: 3,
        }
        self.restart_all()
        for step in self.random.choices(list(weights), list(weights.values()), k=STEPS):
            await asyncio.sleep(self.random.expovariate(0.5))
            step()
        self.is_calm = True
        self.room.clock_error = 0
        self.start_worker()
        await asyncio.sleep(600)
        state = await VirtualLog(self.room, "console").load()
        for task in self.tasks:
            if task.done() and not task.cancelled():
                task.result()
        await cancel_tasks(*self.tasks)
        return state


def refuse_stranger(job):
    return "not allowed" if job.handle == "stranger" else None


@pytest.mark.parametrize("seed", range(FIRST_SEED, LAST_SEED + 1))
def test_no_job_is_early_lost_or_repeated_without_cause(seed, monkeypatch, caplog):
    caplog.set_level(logging.CRITICAL, "unibus")
    for name, value in SMALL_LIMITS.items():
        monkeypatch.setattr(f"unibus.client._queues.{name}", value)
    for module in ("delayed", "follower", "log", "worker"):
        monkeypatch.setattr(f"unibus.client._queues.{module}.time", VIRTUAL_TIME)
    monkeypatch.setattr("unibus.client._queues.worker.random", Random(seed))  # noqa: S311 - as above
    monkeypatch.setattr("unibus.client.outages.backoff_delays", lambda *_: iter(lambda: 1.0, None))

    history = History(seed)
    state = asyncio.run(history.play(), loop_factory=VirtualLoop)

    assert history.faults == []
    failed = state.failed | state.evicted
    for job in history.jobs:
        due = due_of(job)
        outcomes = [attempt.outcome for attempt in history.attempts[job.id]]
        if job.deleted or (due and any(mark.covers(job.position, due) for mark in history.purges)):
            continue
        if due > (EPOCH + YEAR) * 1000:
            assert state.is_pending(job.position, due)
            assert state.first_delayed.place <= job.position
        elif job.handle == "stranger":
            assert (outcomes, job.id in failed) == ([], True)
        else:
            assert "done" in outcomes or (job.id in failed and failed[job.id].attempts), f"job {job.position} was lost"
    assert not state.active

"""Real workers on a virtual clock: idle workers leave a job to one of them, without slowing the queue."""

import asyncio
from collections import Counter
from functools import partial
from random import Random

import pytest

from tests.support.virtual_room import VIRTUAL_TIME, VirtualLog, VirtualLoop, VirtualRoom, true_time
from unibus._util.tasks import cancel_tasks
from unibus.client._queues.claim_order import MAX_WAIT, WAIT_PER_WORKER
from unibus.client._queues.verdicts import Run
from unibus.client._queues.worker import JobSteps, Limits, Worker
from unibus.client.messages import START, Bookmark, encode_message
from unibus.errors import JobError

LATENCY = 0.002
PROMPT = WAIT_PER_WORKER / 2  # a job that starts this soon has not waited for any worker


class SteadyRandom(Random):
    """Loses no acknowledgement."""

    def random(self):
        return 0.5


class Pool:
    def __init__(self):
        self.room = VirtualRoom(SteadyRandom())
        self.room.choose_latency = lambda: LATENCY
        self.workers = {}
        self.starts = []  # the worker's log, and the virtual time
        self.job_seconds = 0
        self.broken = set()

    async def start(self, size, concurrency):
        for number in range(size):
            log = VirtualLog(self.room, f"device{number}")
            reopen = partial(log.open, Bookmark(START))
            steps = JobSteps(lambda _: Run(), lambda _: None, partial(self._handle, log), None)
            limits = Limits(concurrency, attempts=3, backoff=1, lease=300)
            worker = Worker(log, await reopen(), reopen, steps, limits, asyncio.Event())
            self.workers[log] = asyncio.create_task(worker.run())
        await self.run_jobs()  # the workers learn of each other

    async def _handle(self, log, _job):
        self.starts.append((log, true_time()))
        if log in self.broken:
            raise JobError("no disk")
        await asyncio.sleep(self.job_seconds)

    async def run_jobs(self, count=1, delay=0):
        """Send jobs together. Return how late the last one started, and the frames of the next two seconds."""
        self.starts.clear()
        frames_before = len(self.room.frames)
        due = true_time() + delay
        job = encode_message("job", None, None, "q", _due=int(due * 1000) if delay else None)
        self.room.store("shop", "shop", [job] * count)
        await asyncio.sleep(2)
        assert len(self.starts) == count
        return self.starts[-1][1] - due, len(self.room.frames) - frames_before

    def kill(self, log):
        log.is_dead = True
        self.workers[log].cancel()


@pytest.fixture
def simulate(monkeypatch):
    for module in ("delayed", "follower", "log", "worker"):
        monkeypatch.setattr(f"unibus.client._queues.{module}.time", VIRTUAL_TIME)

    async def run(story, size, concurrency):
        pool = Pool()
        try:
            await pool.start(size, concurrency)
            await story(pool)
        finally:
            await cancel_tasks(*pool.workers.values())

    return lambda story, size=20, concurrency=1: asyncio.run(run(story, size, concurrency), loop_factory=VirtualLoop)


@pytest.mark.parametrize("job_seconds", [0, 60])
@pytest.mark.parametrize("concurrency", [1, 4])
def test_a_lone_job_has_one_claim_and_does_not_wait(simulate, concurrency, job_seconds):
    async def story(pool):
        pool.job_seconds = job_seconds
        for _ in range(10):
            lateness, frames = await pool.run_jobs()
            assert lateness < PROMPT
            assert frames == (2 if job_seconds else 3)  # the job, its claim and its result

    simulate(story, concurrency=concurrency)


def test_a_delayed_job_has_one_release(simulate):
    async def story(pool):
        await pool.run_jobs(delay=1)
        lateness, frames = await pool.run_jobs(delay=1)
        assert lateness < PROMPT
        assert frames <= 5

    simulate(story)


def test_a_burst_starts_on_all_workers_at_once(simulate):
    async def story(pool):
        pool.job_seconds = 60
        lateness, _ = await pool.run_jobs(20)
        assert lateness < PROMPT

    simulate(story)


def test_lone_jobs_are_spread_over_the_workers(simulate):
    async def story(pool):
        pool.job_seconds = 60
        jobs = Counter()
        for _ in range(8):
            await pool.run_jobs()
            jobs[pool.starts[0][0]] += 1
        assert list(jobs.values()) == [2] * 4

    simulate(story, size=4, concurrency=8)


@pytest.mark.parametrize("survivor", range(0, 20, 6))
def test_dead_workers_delay_only_one_job(simulate, survivor):
    async def story(pool):
        for number, log in enumerate(pool.workers):
            if number != survivor:
                pool.kill(log)
        pool.job_seconds = 60
        *others, latest = sorted([(await pool.run_jobs())[0] for _ in range(3)])
        assert latest < MAX_WAIT + PROMPT
        assert max(others) < PROMPT

    simulate(story, concurrency=3)


@pytest.mark.parametrize(("interval", "job_seconds"), [(5, 0.1), (0, 0.1), (0, 5)])
@pytest.mark.parametrize("broken", range(3))
def test_a_broken_worker_fails_no_job_for_good(simulate, broken, interval, job_seconds):
    async def story(pool):
        pool.broken.add(list(pool.workers)[broken])
        pool.job_seconds = job_seconds
        pool.starts.clear()
        for _ in range(8):
            pool.room.store("shop", "shop", [encode_message("job", None, None, "q")])
            await asyncio.sleep(interval)
        await asyncio.sleep(60)
        assert sum(log not in pool.broken for log, _ in pool.starts) == 8

    simulate(story, size=3)

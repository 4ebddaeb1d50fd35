"""Real worker processes keep a ledger through kills, racing keys, a change of users and a restore."""

import shutil
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.integration.library.conftest import ForkedBus
from tests.support.advice import follow
from tests.support.cli import CliUser
from tests.support.polling import wait_until
from unibus import sync

# A job whose name begins with "hold" runs until a file of that name exists.
SCRIPT = """
read -r job
echo "$job $PPID" >> ../ledger
case $job in hold*) until [ -e "../$job" ]; do sleep 0.05; done ;; esac
"""
WORK = ("work", "ops", "--queue=q", "--lease=5", "--", "sh", "-c", SCRIPT)


class Shop:
    """Two web processes that submit each order at the same moment, and the workers of their queue."""

    def __init__(self, bus, path, stack):
        self.path = path
        self.acknowledged = []
        self.users = {}
        for handle in ("alice", "ann", "ben"):
            self.users[handle] = CliUser(path / handle, bus.url)
            self.users[handle].environment["UNIBUS_IDENTITY"] = str(bus.profile(handle).identity)
        clients = [stack.enter_context(sync.connect(profile=bus.profile("alice"))) for _ in range(2)]
        self.queues = [client.room("ops").queue("q") for client in clients]
        self._threads = stack.enter_context(ThreadPoolExecutor(2))
        (path / "ledger").touch()

    def start_worker(self, handle):
        process = self.users[handle].start(*WORK)
        next(line for line in process.stderr if line.startswith(b"working on"))
        return process

    def order(self, *names):
        barrier = threading.Barrier(2)

        def enqueue(queue, name):
            barrier.wait()
            return queue.enqueue(name, idempotency_key=name)

        for name in names:
            first, second = self._threads.map(enqueue, self.queues, [name, name])
            assert first == second
            self.acknowledged.append(name)

    def read_ledger(self):
        """Return each run's job and the process id of its worker."""
        return [line.split() for line in (self.path / "ledger").read_text().splitlines()]

    def wait_for_run(self, name):
        wait_until(lambda: name in dict(self.read_ledger()), f"a run of {name}")
        return int(dict(self.read_ledger())[name])

    def release(self, name):
        (self.path / name).touch()

    def wait_until_empty(self):
        wait_until(lambda: not list(self.queues[0].jobs()), "an empty queue")


@pytest.mark.parametrize("orders", [3, pytest.param(40, marks=[pytest.mark.slow, pytest.mark.timeout(600)])])
def test_every_job_runs_and_none_repeats_without_a_death_or_a_restore(tmp_path, orders):
    def names(prefix):
        return [f"{prefix}-{number}" for number in range(orders)]

    data = tmp_path / "data"
    snapshot = tmp_path / "snapshot"
    with ForkedBus(tmp_path, users=("alice", "ann", "ben")) as bus, ExitStack() as stack:
        shop = Shop(bus, tmp_path, stack)
        shop.users["alice"].run_ok("queue", "workers", "ops", "--queue=q", "ann")

        # 1. One of two workers is killed.
        workers = [shop.start_worker("ann") for _ in range(2)]
        shop.order("hold-killed", *names("early"))
        holder = shop.wait_for_run("hold-killed")
        killed, survivor = sorted(workers, key=lambda process: process.pid != holder)
        killed.kill()
        shop.release("hold-killed")
        shop.wait_until_empty()

        # 2. Another user takes over, as its refusal advises, while a job is running.
        shop.order("hold-handover", *names("handover"))
        shop.wait_for_run("hold-handover")
        follow(shop.users["alice"], shop.users["ben"].run_error(*WORK), "queue workers")
        successor = shop.start_worker("ben")
        shop.order(*names("late"))
        shop.release("hold-handover")
        assert "is run by ben" in shop.users["ann"].finish(survivor).err
        shop.wait_until_empty()

        # 3. The disk goes back to a backlog, while the worker finishes the backlog's last job.
        restored = ["hold-first", *names("restored"), "hold-last"]
        shop.order(*restored)
        shop.wait_for_run("hold-first")
        bus.stop()
        shutil.copytree(data, snapshot)
        bus.start()
        shop.release("hold-first")
        shop.wait_for_run("hold-last")
        bus.stop()
        shop.release("hold-last")
        shutil.rmtree(data)
        snapshot.rename(data)
        bus.start()
        shop.order("last")
        shop.wait_for_run("last")
        shop.wait_until_empty()
        successor.terminate()
        assert shop.users["ben"].finish(successor).status == 0

    runs = Counter(name for name, _ in shop.read_ledger())
    assert runs.pop("hold-first") in {1, 2}  # its result may still have been at hand
    assert runs == Counter([*shop.acknowledged, "hold-killed", *restored]) - Counter({"hold-first": 2})

"""A worker or a submitter for RQ or Celery. It runs in their environment, so it imports nothing of unibus."""

import sys
import time
from collections.abc import Callable
from statistics import median
from typing import Any


def measure(submit: Callable[[], Any], wait: Callable[[Any], object], singles: str, count: str) -> None:
    def run(jobs: int) -> float:
        started = time.perf_counter()
        for job in [submit() for _ in range(jobs)]:
            assert wait(job) == "done"
        return 1000 * (time.perf_counter() - started)

    run(1)  # connects
    print("result", median(run(1) for _ in range(int(singles))), run(int(count)), flush=True)


def run_rq(url: str, *counts: str) -> None:
    from redis import Redis
    from rq import Queue, Worker

    queue = Queue(connection=Redis.from_url(url))
    if counts:
        measure(lambda: queue.enqueue("builtins.str", "done"), lambda job: job.latest_result(60).return_value, *counts)
    else:
        print("ready", flush=True)
        Worker([queue]).work(logging_level="ERROR")


def echo(text: str) -> str:
    return text


def run_celery(url: str, *counts: str) -> None:
    from celery import Celery

    app = Celery(broker=url, backend=url)
    task = app.task(name="echo")(echo)
    if counts:
        measure(lambda: task.delay("done"), lambda job: job.get(60), *counts)
    else:
        print("ready", flush=True)
        app.worker_main(["--quiet", "worker", "--concurrency=1", "--without-mingle", "--without-gossip"])


if __name__ == "__main__":
    {"rq": run_rq, "celery": run_celery}[sys.argv[1]](*sys.argv[2:])

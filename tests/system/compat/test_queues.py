"""The previous release's workers share a queue with today's. Run by `make test-compat`."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest

from tests.frozen.scenario import Home, run_node
from tests.support.polling import wait_until

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with run_node(tmp_path) as home:
        home.run("init ada --token-file ../data/bootstrap-token")
        home.run("room create jobs")
        yield home


def working(home: Home, queue: str, name: str, then: str = "true") -> AbstractContextManager[object]:
    """Run a worker that adds each job to the file `name`, and then runs a shell command."""
    (home.path / name).touch()
    script = f'echo "$(cat)" >> {name}; {then}'
    return home.running("ada", "work", "jobs", f"--queue={queue}", "--attempts=1", "--", "sh", "-c", script)


def jobs_of(home: Home, name: str) -> list[str]:
    return (home.path / name).read_text().split()


def states_of(home: Home, queue: str) -> list[str]:
    return [job["state"] for job in home.run(f"queue show jobs --queue {queue}")]


def test_mixed_workers_run_each_of_their_jobs_once(old: Path, home: Home) -> None:
    old_home = Home(home.path, home.url, [old])
    charges = [f"charge-{number}" for number in range(10)]
    refunds = [f"refund-{number}" for number in range(10)]
    wait_for_both = "until [ -s old ] && [ -s new ]; do sleep 0.1; done"
    with (
        working(old_home, "charge", "old", wait_for_both),
        working(home, "charge", "new", wait_for_both),
        working(home, "refund", "refunded"),
        ThreadPoolExecutor(4) as threads,
    ):
        commands = []
        for charge, refund in zip(charges, refunds, strict=True):
            commands.append(f"queue submit jobs --queue charge {charge}")
            commands.append(f"queue submit jobs --queue refund {refund}")
        list(threads.map(home.run, commands))
        home.run("send jobs plain")
        old_home.run("queue submit jobs --queue charge from-old-client")
        wait_until(lambda: not states_of(old_home, "charge") and not states_of(home, "refund"), "empty queues")
    ran_in_charge = jobs_of(home, "new") + jobs_of(home, "old")
    assert sorted(ran_in_charge) == sorted([*charges, "plain", "from-old-client"])
    assert sorted(jobs_of(home, "refunded")) == sorted([*refunds, "plain"])


def test_job_is_followed_by_its_id_while_both_releases_try_it(old: Path, home: Home) -> None:
    old_home = Home(home.path, home.url, [old])

    def attempting(home: Home, name: str, then: str) -> AbstractContextManager[object]:
        (home.path / name).touch()
        script = f'echo "$(cat)" >> {name}; {then}'
        return home.running("ada", "work", "jobs", "--queue=q", "--backoff=10", "--", "sh", "-c", script)

    def show(job_id: str) -> Any:
        return home.run(f"queue show jobs {job_id} --queue q")[0]

    for text, first, second in (("upgrade", old_home, home), ("rollback", home, old_home)):
        job_id = home.run(f"queue submit jobs --queue q --no-wait {text}")[0]["job_id"]
        with attempting(first, "failed", "false"):
            wait_until(lambda: show(job_id)["error"], "the first attempt")  # noqa: B023 - called at once
        with attempting(second, "finished", "echo result"):
            wait_until(lambda: show(job_id)["state"] == "done", "the second attempt")  # noqa: B023 - called at once
        assert show(job_id)["reply"]["text"] == "result"
    assert jobs_of(home, "failed") == jobs_of(home, "finished") == ["upgrade", "rollback"]


def test_old_worker_agrees_that_five_stops_have_failed_a_job(old: Path, home: Home) -> None:
    old_home = Home(home.path, home.url, [old])
    (home.path / "started").touch()
    home.run("queue submit jobs --queue q --no-wait long")
    command = ("work", "jobs", "--queue=q", "--shutdown-timeout=0", "--", "sh", "-c", "echo run >> started; sleep 100")
    for count, release in enumerate([home, old_home, home, old_home, home], start=1):
        with release.running("ada", *command):
            wait_until(lambda: len(jobs_of(home, "started")) == count, "the job's start")  # noqa: B023 - called at once
    with working(home, "q", "new"):
        home.run("queue submit jobs --queue q next")
    with working(old_home, "q", "old"):
        old_home.run("queue submit jobs --queue q last")
    assert (jobs_of(home, "new"), jobs_of(home, "old")) == (["next"], ["last"])
    [job] = old_home.run("queue show jobs --queue q")
    assert job["state"] == "failed"
    assert "stopped 5 times" in job["error"]

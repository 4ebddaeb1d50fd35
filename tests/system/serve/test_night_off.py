"""A server that is switched off for a night. In the evening, libfaketime sets its Python processes' clocks back."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.support.jobs import JobServer
from tests.support.push_service import run_push_service
from tests.support.server import Server

pytestmark = pytest.mark.timeout(900)
NIGHT_HOURS = 10
HEALTHY_JOBS = ("nightly", "daily", "hourly", "frequent")


@contextmanager
def hours_ago(server: Server, hours: int) -> Iterator[None]:
    """Set the clock of the programs that start in this block."""
    (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    environment = server.shell.environment
    server.shell.environment = environment | {
        "LD_PRELOAD": str(library),
        "FAKETIME": f"-{hours}h",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # otherwise threads can stall while they wait for the GIL
        "PYTHONPATH": str(Path(__file__).with_name("faketime")),
    }
    try:
        yield
    finally:
        server.shell.environment = environment


async def add_jobs(home: JobServer) -> None:
    """Every job's deadline is in the coming night."""
    night = datetime.now(UTC) - timedelta(hours=NIGHT_HOURS / 2)
    await home.add_job("nightly", f"{night.minute} {night.hour} * * *", "--zone=UTC")
    await home.add_job("daily", "25h")
    with hours_ago(home.server, 28):
        await home.run("gateway", "token", "expect", "daily", "25h")
    await home.add_job("hourly", "1h", "--grace=5m")
    await home.add_job("frequent", "10m")
    await home.add_job("dead", "45s")
    for name in ("nightly", "hourly", "frequent", "dead"):
        await home.ping(name)


@pytest.mark.slow
async def test_a_night_switched_off_pages_only_for_the_job_that_died(tmp_path: Path) -> None:
    async with run_push_service(tmp_path / "push") as push_service:
        home = JobServer(Server(tmp_path / "home"), push_service)
        with hours_ago(home.server, NIGHT_HOURS):
            async with home.running():
                await home.set_up()
                await add_jobs(home)
        assert await home.list_checks("state") == dict.fromkeys([*HEALTHY_JOBS, "dead"], "overdue")

        async with home.running():
            await home.wait_for_page("[dead] heartbeat is overdue")
            assert await home.list_open_alerts() == {"dead heartbeat is overdue"}

        async with home.running():  # a reboot, before any job has pinged again
            await home.wait_healthy()
            for name in (*HEALTHY_JOBS, "dead"):
                await home.ping(name)
            assert await home.list_open_alerts() == set()
            note, alert, resolution = await home.run("tail", "ops", "--since=start", "--no-follow")
            await home.ping("dead", exit_status=1)  # any false page comes before this one
            await home.wait_for_page("[dead] failed")

    assert [page for page in home.pages if "[dead] " not in page["title"]] == []
    assert note["headers"]["title"] == "The server was off or unreachable"
    outage = note["text"].partition(". ")[0]
    assert outage.startswith("The server could not take pings from ")
    assert outage in alert["text"]
    assert resolution["text"] == "Ping received."

"""The checks of a real server of an earlier release, through an upgrade and back. Run by `make test-compat`.

Each job has a room to itself, so that no notification covers two jobs.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.cli import UNIBUS
from tests.support.jobs import JobServer
from tests.support.push_service import run_push_service
from tests.support.server import Server
from tests.system.compat.releases import PREVIOUS, against, version_of
from unibus import connect

pytestmark = [pytest.mark.release, pytest.mark.timeout(1800)]
LAST_WITH_ROOM_CHECKS = "0.3.1"  # the rooms' readers watch its deadlines, which an upgrade takes over
SHORT_PERIOD = "90s"  # longer than a restart
PING_INTERVAL = 5.0  # seconds
SLOW_JOBS = {"daily": "25h", "unheard": "7d", "recovered": "1h"}  # all healthy
BROKEN_JOBS = {"silent": "1s", "broken": "25h"}
DOWN = {"broken failed", "silent heartbeat is overdue"}


@asynccontextmanager
async def run_release(home: JobServer, program: Path) -> AsyncIterator[None]:
    """Run the server and all commands with this program, while the frequent job pings."""

    async def keep_pinging() -> None:
        while True:
            await home.ping("frequent")
            if is_stopping.is_set():
                return
            await asyncio.sleep(PING_INTERVAL)

    is_stopping = asyncio.Event()
    home.server.shell.program = program
    async with home.running(), asyncio.TaskGroup() as tasks:
        tasks.create_task(keep_pinging())
        await home.wait_healthy()
        yield
        is_stopping.set()


async def add_job(home: JobServer, name: str, period: str) -> None:
    await home.run("gateway", "init", f"--room={name}")
    await home.add_job(name, period, room=name)


async def add_fast_job(home: JobServer, name: str) -> None:
    """Add a job and ping once. Without more pings, its deadline passes under the next release that runs."""
    await add_job(home, name, SHORT_PERIOD)
    await home.ping(name)


async def read_deadlines(home: JobServer) -> dict[str, float]:
    """Return the gateway's deadlines of the slow, healthy jobs."""
    deadlines = await home.list_checks("due_at")
    return {name: deadlines[name] for name in SLOW_JOBS}


async def read_room_deadlines(home: JobServer) -> dict[str, float]:
    """Return the deadlines that the rooms' readers watch, by job."""
    deadlines = {}
    async with connect(home.server.layout.node_url, home.server.shell.identity) as ada:
        for room in await ada.rooms():
            for check in (await room.open_items()).checks.values():
                if check.message.source:
                    deadlines[check.message.source] = check.due_at.timestamp()
    return deadlines


async def check_pages(home: JobServer, dead_job: str, down: set[str]) -> None:
    """Require a page for the job that has just died, that the alerts in `down` stay open, and no other page."""
    title = f"{dead_job} heartbeat is overdue"
    await home.wait_for_page(title)
    expected = down | {title}
    assert await home.list_open_alerts() == expected
    assert [page for page in home.pages if not any(alert in page["title"] for alert in expected)] == []
    # The job's next ping can resolve a false alert before the phone is paged.
    messages = await home.run("tail", "frequent", "--since=start", "--no-follow")
    assert [message for message in messages if message["headers"]["priority"] == "5"] == []


@pytest.fixture
async def home(old: Path, tmp_path: Path) -> AsyncIterator[JobServer]:
    """A stopped server that has only ever run the old release. The job `first` has just pinged for the last time."""
    async with run_push_service(tmp_path / "push") as push_service:
        home = JobServer(Server(tmp_path / "home"), push_service)
        home.server.shell.program = old / "unibus"
        async with home.running():
            await home.set_up()
            for name, period in (BROKEN_JOBS | SLOW_JOBS).items():
                await add_job(home, name, period)
            await home.ping("daily")
            await home.ping("broken", exit_status=1)
            await home.ping("recovered", exit_status=1)
            for title in (*DOWN, "recovered failed"):
                await home.wait_for_page(title)
            await home.ping("recovered")
            await add_fast_job(home, "frequent")
            await add_fast_job(home, "first")
        await home.forget_pages()
        yield home


@against(LAST_WITH_ROOM_CHECKS, PREVIOUS)
async def test_an_undone_upgrade_and_a_second_upgrade_keep_every_check(home: JobServer, old: Path) -> None:
    """A failed upgrade returns to either release, and a rollback only to the previous release."""
    deadlines = await read_deadlines(home)
    async with run_release(home, UNIBUS):
        await check_pages(home, "first", DOWN)
        assert await read_deadlines(home) == deadlines
        assert await read_room_deadlines(home) == {}
        await home.ping("daily")
        await add_fast_job(home, "second")

    deadlines = await read_deadlines(home)
    down = DOWN | {"first heartbeat is overdue"}
    async with run_release(home, old / "unibus"):
        await check_pages(home, "second", down)
        assert await read_deadlines(home) == deadlines
        watched = await read_room_deadlines(home)
        if version_of(old) == LAST_WITH_ROOM_CHECKS:
            assert watched.keys() == {*SLOW_JOBS, *BROKEN_JOBS, "frequent", "first", "second"}
            assert {name: watched[name] for name in deadlines} == pytest.approx(deadlines, abs=30)  # the time to send
        else:
            assert watched == {}
        await home.ping("unheard")
        await home.ping("broken")
        await add_fast_job(home, "third")
    await home.forget_pages()

    deadlines = await read_deadlines(home)
    down = (down - {"broken failed"}) | {"second heartbeat is overdue"}
    async with run_release(home, UNIBUS):
        await check_pages(home, "third", down)
        assert await read_deadlines(home) == deadlines
        assert await read_room_deadlines(home) == {}

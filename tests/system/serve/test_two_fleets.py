"""Two fleets have a bus each, with rooms of the same name. Their watchers page through the people's bus."""

import asyncio
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.cli import UNIBUS, CliUser
from tests.system.serve.fleet import EXAMPLES
from tests.system.serve.watched_queues import WatchedQueues, run_watched_queues
from unibus import OpenItems
from unibus.testing import TemporaryBus

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def start_watchers(site: WatchedQueues, bus: TemporaryBus) -> None:
    """Both fleets' watchers are the same user on the people's bus, so only the series keep their alerts apart."""
    variables = {"UNIBUS_URL": bus.url, "UNIBUS_IDENTITY": str(bus.profile("alice").identity)}
    commands = {
        UNIBUS: ["queue", "watch", "fleet", "--late=3s"],
        Path(sys.executable): [str(EXAMPLES / "watch.py"), "--interval=3", "--pings=alerts"],
    }
    for program, arguments in commands.items():
        machine = CliUser(site.shell.home, program=program)
        machine.environment = site.shell.environment | variables
        machine.start(*arguments, "--alerts=alerts", "--alerts-profile=jobwatch")


async def test_each_fleet_pages_for_itself_and_for_the_death_of_its_bus(tmp_path: Path) -> None:
    async def count_checks() -> int:
        pings = filter(OpenItems.is_ping, await site.alerts.history(200))
        return len({ping.headers["sequence-id"] for ping in pings})

    async def wait_for_checks(count: int) -> None:
        async def have_pinged() -> bool:
            return await count_checks() == count

        await site.wait(have_pinged, f"{count} checks")

    async def wait_until_overdue(name: str) -> None:
        titles: set[str] = set()
        while len(titles) < 2:
            title = await site.wait_for_buzz()
            if "overdue" in title:
                assert name in title
                titles.add(title)

    (tmp_path / "people").mkdir()
    async with run_watched_queues(tmp_path / "people") as site:
        with ExitStack() as stack:
            buses = []
            for name, users in (("troubled", ["alice", "mute"]), ("healthy", ["alice"])):
                (tmp_path / name).mkdir()
                buses.append(
                    await asyncio.to_thread(stack.enter_context, TemporaryBus(tmp_path / name, users, "fleet"))
                )
            troubled, healthy = buses
            troubled_name, healthy_name = (f"fleet@{bus.room.client.id[:8]}" for bus in buses)

            troubled.room.queue("q").enqueue("job")
            start_watchers(site, troubled)
            await wait_for_checks(2)
            await site.wait_for_alert("q: 1 waiting")
            expected = [f"1 of 1 machines silent in {troubled_name}", f"Jobs are late in {troubled_name}"]
            assert sorted(await site.take_buzzes()) == expected

            start_watchers(site, healthy)  # each first sends a resolution, and then a ping
            await wait_for_checks(4)
            assert sorted(state.message.headers["title"] for state in await site.list_open()) == expected

            await asyncio.to_thread(healthy.stop)
            await wait_until_overdue(healthy_name)
            await asyncio.to_thread(troubled.stop)
            await wait_until_overdue(troubled_name)

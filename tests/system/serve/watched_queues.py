"""Follows the guide's section "Be paged for failed and late jobs", with `unibus serve` and a phone."""

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.cli import UNIBUS, CliUser
from tests.support.paths import ROOT
from tests.support.phones import pair_with_server
from tests.support.polling import eventually
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.server import Server
from unibus import AlertState, Client, Room, connect
from unibus.apps.queue_watch import CONFIRM_TIME, POLL_INTERVAL

GUIDE = (ROOT / "docs" / "how-to" / "queues.md").read_text().partition("## Be paged for failed and late jobs")[2]
TIMEOUT = 180.0  # seconds
LATE = 3  # seconds
FAILED_TITLE = "Jobs have failed in jobs"
LATE_TITLE = "Jobs are late in jobs"
SCRIPT = 'read -r job; case $job in fail*) echo "$job" >&2; exit 3 ;; sleep*) exec $job ;; esac'


def read_block(text: str) -> str:
    """Return the guide's shell block that has `text`."""
    [block] = (block for block in re.findall(r"^```sh\n(.*?)^```$", GUIDE, re.MULTILINE | re.DOTALL) if text in block)
    return str(block)


class WatchedQueues:
    """The owner ada, who has a phone, and the rooms `jobs` and `alerts`. The user `pool` runs the workers."""

    admin: Client
    jobs: Room
    alerts: Room
    phone: Subscriber

    def __init__(self, directory: Path, push_service: PushService) -> None:
        self.server = Server(directory / "home")
        self.shell = self.server.shell
        self._push_service = push_service
        self._running = ExitStack()

    async def start_server(self) -> None:
        flags = f"--push-service={self._push_service.url}"
        running = self.server.running(SSL_CERT_FILE=str(self._push_service.ca), UNIBUS_UI_FLAGS=flags)
        await asyncio.to_thread(self._running.enter_context, running)
        await asyncio.to_thread(self.server.wait_healthy, "node", "interface")

    async def stop_server(self) -> None:
        await asyncio.to_thread(self._running.close)

    async def run_script(self, script: str) -> None:
        environment = self.shell.environment | {"PATH": f"{UNIBUS.parent}:/usr/bin:/bin"}
        command = ["/bin/sh", "-ec", script]
        await asyncio.to_thread(subprocess.run, command, env=environment, cwd=self.shell.home, check=True)

    async def enrol_worker(self, handle: str) -> None:
        await self.run_script(f"unibus user invite --handle {handle} --room jobs | unibus --profile {handle} join -")

    def start_watcher(self, *options: str, late: int = LATE) -> subprocess.Popen[bytes]:
        """Run the command that the guide installs as a service."""
        service, _, command = read_block("service install").partition(" -- unibus ")
        profile = service.split()[-1]
        return self.shell.start("--profile", profile, *command.split(), f"--late={late}s", *options)

    async def start_worker(
        self, queue: str = "q", *options: str, user: str = "pool", program: Path = UNIBUS
    ) -> subprocess.Popen[bytes]:
        machine = CliUser(self.shell.home, program=program)
        machine.environment = self.shell.environment
        arguments = ("work", "jobs", f"--queue={queue}", "--attempts=1", *options, "--", "sh", "-c", SCRIPT)
        process = machine.start("--profile", user, *arguments)
        assert process.stderr is not None
        while b"working on queue" not in (line := await asyncio.to_thread(process.stderr.readline)):
            assert line, machine.finish(process)
        return process

    async def kill(self, process: subprocess.Popen[bytes]) -> None:
        assert process.poll() is None
        process.kill()
        await asyncio.to_thread(self.shell.finish, process)  # which refuses a traceback

    async def submit(self, *texts: str, queue: str = "q") -> None:
        await asyncio.gather(*(self.jobs.queue(queue).enqueue(text) for text in texts))

    async def list_open(self) -> list[AlertState]:
        return [state for state in (await self.alerts.open_items()).alerts.values() if state.is_open]

    async def wait_for_alert(self, text: str) -> AlertState:
        """Wait until an open alert contains `text`."""

        async def find() -> AlertState | None:
            return next((state for state in await self.list_open() if text in state.message.text), None)

        alert: AlertState = await self.wait(find, f"an alert with {text!r}")
        return alert

    async def wait_until_resolved(self) -> None:
        async def is_resolved() -> bool:
            return not await self.list_open()

        await self.wait(is_resolved, "no open alert")

    async def wait_for_ping(self) -> None:
        """Wait for a new ping, which follows a verdict on all queues."""
        async with asyncio.timeout(TIMEOUT):
            async for message in self.alerts.messages():
                if message.alert and message.alert.expect:
                    return

    async def wait_for_verdict(self, late: int = LATE) -> None:
        """Wait until a job that is unfinished now would have been reported as late."""
        await asyncio.sleep(late + CONFIRM_TIME + POLL_INTERVAL)
        await self.wait_for_ping()

    async def take_buzzes(self) -> list[str]:
        """Return the titles of the new audible pushes. A marker with a low priority is pushed after all that is due."""
        await self.alerts.send("marker", headers={"title": "marker", "priority": "2"})
        titles = []
        while (push := await self.phone.receive())["title"] != "marker":
            if not push["silent"] and not push["title"].startswith("Still open"):
                titles.append(push["title"])
        return titles

    async def wait_for_buzz(self) -> str:
        async with asyncio.timeout(TIMEOUT):
            while True:
                with suppress(TimeoutError):
                    if not (push := await self.phone.receive())["silent"]:
                        return str(push["title"])

    async def wait(self, condition: Callable[[], Any], description: str) -> Any:
        return await eventually(condition, lambda: f"{description}\n{self.server.log}", TIMEOUT)


@asynccontextmanager
async def run_watched_queues(directory: Path) -> AsyncIterator[WatchedQueues]:
    async with run_push_service(directory / "push") as push_service:
        site = WatchedQueues(directory, push_service)
        server = site.server
        await asyncio.to_thread(server.create_bus)
        try:
            await site.start_server()
            owner = connect(server.layout.node_url, server.shell.identity, state=directory / "ada.state")
            async with owner as site.admin:
                site.jobs = await site.admin.create_room("jobs")
                await site.run_script(read_block("user invite"))
                await site.enrol_worker("pool")
                site.alerts = await site.admin.room("alerts")
                site.phone = await pair_with_server(server, push_service)
                await site.take_buzzes()
                yield site
        finally:
            await site.stop_server()

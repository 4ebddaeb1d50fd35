"""Keeps one component running: restarts it when it exits, and kills it when it no longer responds."""

import asyncio
import os
import secrets
import signal
import socket
import time
import traceback
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

import aiohttp

from unibus._errors import StartupError, describe_os_error
from unibus._util.tasks import BackgroundTasks, backoff_delays, cancel_tasks
from unibus.ops.serve.components import Component
from unibus.ops.serve.logs import RepeatFilter
from unibus.ops.serve.spares import Spare
from unibus.server.broker.process import launch

Log = Callable[[str, str], None]
"""A function that logs a line. Its arguments are the component's name and the line."""
type _Process = asyncio.subprocess.Process | Spare
_MAX_MISSES = 4  # failed checks in a row, after which a component counts as frozen
# In seconds.
_STOP_TIMEOUT = 30.0
_CHECK_INTERVAL = 10.0
_PROBE_TIMEOUT = 5.0
_START_POLL_INTERVAL = 0.1
_MAX_RESTART_DELAY = 30.0
_STABLE_UPTIME = 60.0  # a process that ran this long resets the restart delay
_LOG_DRAIN_TIMEOUT = 1.0
_REAP_INTERVAL = 5.0
_MAX_LINE_BYTES = 1 << 20


class Watchdog(asyncio.DatagramProtocol):
    """Receives a component's sd_notify(3) messages."""

    def __init__(self) -> None:
        self._was_pinged = False

    def datagram_received(self, data: bytes, _address: object) -> None:
        """Record a watchdog ping."""
        if b"WATCHDOG=1" in data.splitlines():
            self._was_pinged = True

    def take_ping(self) -> bool:
        """Return whether there has been a ping since the last call."""
        was_pinged = self._was_pinged
        self._was_pinged = False
        return was_pinged


class Supervisor:
    """Runs one component. The kernel kills the component if this process dies.

    Args:
        component: The component to run.
        log: Called with the component's warnings, and with notes about its restarts.
        spare: The component's first process. Without it, and for each restart, a new process is started.
        is_required: Whether the server needs the component to start. If so, a failed first start is not retried.

    Attributes:
        first_start: Resolves to "" once the component responds, or else to a description of how its first process
            ended.
    """

    def __init__(
        self, component: Component, log: Log, spare: Spare | None = None, *, is_required: bool = False
    ) -> None:
        self.component = component
        self.first_start: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._log = log
        self._spare = spare
        self._is_required = is_required
        self._tasks = BackgroundTasks(partial(log_internal_error, log, component.name))
        self._watchdog = Watchdog()
        self._environment = dict(component.environment)

    async def run(self) -> None:
        """Run the component until cancelled, and then stop it. Do not cancel it twice.

        Raises:
            StartupError: No process could be created.
        """
        name = f"unibus-{secrets.token_hex(8)}"  # abstract, because a socket's path is limited to 107 bytes
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: self._watchdog, f"\0{name}", family=socket.AF_UNIX
        )
        if self.component.has_watchdog:
            self._environment["NOTIFY_SOCKET"] = f"@{name}"
            self._environment["WATCHDOG_USEC"] = f"{_CHECK_INTERVAL * 1e6:.0f}"
        with closing(transport):
            await self._keep_running()

    async def _keep_running(self) -> None:
        delays = backoff_delays(1.0, _MAX_RESTART_DELAY, jitter=False)
        while True:
            started_at = time.monotonic()
            outcome = _describe_exit(await self._run_once())
            if time.monotonic() - started_at > _STABLE_UPTIME:
                delays = backoff_delays(1.0, _MAX_RESTART_DELAY, jitter=False)
            if not self.first_start.done():
                self.first_start.set_result(outcome)
                if self._is_required:
                    return
            delay = next(delays)
            self._log(self.component.name, f"{outcome}; restarting it in {delay:g} s")
            await asyncio.sleep(delay)

    async def _start(self) -> _Process:
        if spare := self._spare:
            self._spare = None
            await spare.start(self.component, self._environment, _MAX_LINE_BYTES)
            return spare
        try:
            return await asyncio.create_subprocess_exec(
                *launch.command_prefix(),
                *self.component.command,
                env=self._environment,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.DEVNULL,  # only banners, whose advice does not apply to a whole server
                stderr=asyncio.subprocess.PIPE,
                limit=_MAX_LINE_BYTES,
                start_new_session=True,  # Ctrl-C must reach only the server, which stops its components in order
            )
        except OSError as error:
            raise StartupError(f"cannot start the {self.component.name}: {describe_os_error(error)}") from error

    async def _run_once(self) -> int:
        process = await self._start()
        assert process.stderr is not None  # noqa: S101 - for the type checker
        copying = self._tasks.supervise(partial(self._copy_log, process.stderr), "copy the log")
        watching = self._tasks.supervise(partial(self._watch, process), "watch the process")
        try:
            return await process.wait()
        finally:
            await cancel_tasks(watching)
            await self._stop(process)
            await asyncio.wait([copying], timeout=_LOG_DRAIN_TIMEOUT)
            await cancel_tasks(copying)

    async def _stop(self, process: _Process) -> None:
        _signal_group(process, signal.SIGTERM)
        _signal_group(process, signal.SIGCONT)
        try:
            async with asyncio.timeout(_STOP_TIMEOUT):
                await process.wait()
        except TimeoutError:
            self._log(self.component.name, f"did not stop within {_STOP_TIMEOUT:g} s; killing it")
            _signal_group(process, signal.SIGKILL)
            await process.wait()

    async def _copy_log(self, stream: asyncio.StreamReader) -> None:
        repeats = RepeatFilter()
        while not stream.at_eof():
            with suppress(ValueError):  # a line over the limit is dropped
                line = await stream.readline()
                text = self.component.condense(line.decode(errors="replace").rstrip())
                if text and repeats.passes(text, time.monotonic()):
                    self._log(self.component.name, text)

    async def _watch(self, process: _Process) -> None:
        """Kill the process if it does not start, or stops responding."""
        timeout = aiohttp.ClientTimeout(_PROBE_TIMEOUT)
        async with aiohttp.ClientSession(timeout=timeout, connector=aiohttp.TCPConnector(force_close=True)) as http:
            with suppress(TimeoutError):
                async with asyncio.timeout(self.component.start_timeout):
                    await self._wait_started(http)
                await self._wait_frozen(http)
        self._log(self.component.name, "is not responding; killing it")
        _signal_group(process, signal.SIGKILL)

    async def _wait_started(self, http: aiohttp.ClientSession) -> None:
        while not await self._responds(http):  # noqa: ASYNC110 - another process
            await asyncio.sleep(_START_POLL_INTERVAL)
        if self.first_start.done():
            self._log(self.component.name, "is running again")
        else:
            self.first_start.set_result("")

    async def _wait_frozen(self, http: aiohttp.ClientSession) -> None:
        misses = 0  # counted, not timed, so that a suspended machine does not look like frozen components
        while misses < _MAX_MISSES:
            await asyncio.sleep(_CHECK_INTERVAL)
            is_alive = self._watchdog.take_ping() if self.component.has_watchdog else await self._responds(http)
            misses = 0 if is_alive else misses + 1

    async def _responds(self, http: aiohttp.ClientSession) -> bool:
        try:
            async with http.get(self.component.probe_url, allow_redirects=False):
                return True
        except aiohttp.ClientError, TimeoutError:
            return False


def log_internal_error(log: Log, component: str, task: str, error: Exception) -> None:
    """Log the failure of a background task, with its traceback."""
    log(component, f"internal error in the background task {task!r}")
    for line in "".join(traceback.format_exception(error)).splitlines():
        log(component, line)


async def reap_orphans() -> None:
    """Reap the processes that a killed component has left behind, until cancelled. PID 1 has to do this."""
    while True:
        await asyncio.sleep(_REAP_INTERVAL)
        with suppress(ChildProcessError):
            zombie = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # noqa: ASYNC222 - does not block
            if zombie:
                await asyncio.sleep(1)  # if the zombie is our own child, let asyncio collect its status first
                os.waitpid(zombie.si_pid, os.WNOHANG)  # noqa: ASYNC222 - does not block


def _signal_group(process: _Process, number: signal.Signals) -> None:
    """Signal a component and its child processes. A surviving child could keep the component's standard error open."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, number)


def _describe_exit(status: int) -> str:
    if status < 0:
        return f"was killed by signal {-status}"
    return f"exited with status {status}"

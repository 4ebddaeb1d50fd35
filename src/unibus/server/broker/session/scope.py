"""The lifetime of one run of nats-server: its background tasks, its cleanup, and the reason it failed.

A nats-server that does not carry out a revocation must stop serving, because removed members could still be connected.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine

import nats.errors
import structlog

from unibus._errors import BrokerUnavailableError, StartupError
from unibus._util.tasks import BackgroundTasks, cancel_tasks, resolve_future
from unibus.errors import UnibusError
from unibus.server.broker.process.interface import NatsBackend
from unibus.server.broker.system_connections import SystemConnections

START_TIMEOUT = 120.0
"""Seconds to set up a session, once nats-server has recovered its store."""
STOP_TIMEOUT = 5.0
_EXIT_STATUS_DELAY = 0.2

log = structlog.stdlib.get_logger("unibus.broker")


class SessionScope:
    """Owns everything that ends with one run of nats-server.

    Attributes:
        tasks: Run until the scope closes. If a task raises, the run fails.
        failed: Resolves to the reason once the run cannot continue. The owner then calls `close`.
        fatal: The error that ended the run, if a restart would not help.
    """

    def __init__(self, backend: NatsBackend) -> None:
        self._backend = backend
        self._has_lost_connection = False
        self._cleanup = contextlib.AsyncExitStack()
        self.tasks = BackgroundTasks(self._on_task_error)
        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.fatal: StartupError | None = None

    async def start_nats(self) -> None:
        """Start nats-server, and register it to be stopped by `close`."""
        self.on_close(self._stop_nats)
        await self._backend.start(self._fail)

    def on_close(self, callback: Callable[[], Awaitable[object]]) -> None:
        """Register a cleanup callback. Callbacks run in reverse order."""
        self._cleanup.push_async_callback(callback)

    async def close(self) -> None:
        """Cancel the tasks and run the cleanup callbacks. An embedded nats-server has exited when this returns."""
        self.on_close(self.tasks.close)
        await self._cleanup.aclose()

    def adopt(self, conns: SystemConnections) -> None:
        """Close `conns` with the scope, and fail the run if one of them breaks."""
        self.on_close(conns.close)
        conns.lost.add_done_callback(self._on_connection_lost)

    async def guard[T](self, work: Coroutine[object, object, T]) -> T:
        """Await `work` for at most `START_TIMEOUT` seconds.

        Raises:
            BrokerUnavailableError: The session failed first, or the timeout expired.
        """
        task = asyncio.create_task(work, name="nats-server start")
        try:
            futures: list[asyncio.Future[T] | asyncio.Future[str]] = [task, self.failed]
            await asyncio.wait(futures, timeout=START_TIMEOUT, return_when=asyncio.FIRST_COMPLETED)
            if self.failed.done():
                raise BrokerUnavailableError(self.failed.result())
            if not task.done():
                raise BrokerUnavailableError(
                    f"nats-server was not ready within {START_TIMEOUT:.0f} s: check its messages in the daemon's log"
                )
            return task.result()
        except (nats.errors.Error, OSError) as error:  # a connection broke; `failed` is set a moment later
            raise BrokerUnavailableError(f"lost the connection to nats-server during startup: {error}") from error
        finally:
            await cancel_tasks(task)

    async def kill_nats(self, error: BrokerUnavailableError) -> None:
        """Fail the run and stop a nats-server that did not carry out a revocation."""
        self._fail(f"a revocation failed: {error.message}")
        await self._backend.kill()

    def _on_task_error(self, name: str, error: Exception) -> None:
        if not isinstance(error, UnibusError | nats.errors.Error | OSError):
            log.error("background task failed", task=name, exc_info=error)
        if isinstance(error, StartupError):
            self.fatal = error
        if not self._has_lost_connection:  # otherwise the error is only a consequence, and the run is about to fail
            self._fail(f"nats-server health check failed: {error}")

    def _on_connection_lost(self, lost: asyncio.Future[str]) -> None:
        # A dying nats-server drops its connections first. Its exit status, a moment later, is the better reason.
        if not lost.cancelled():
            self._has_lost_connection = True
            asyncio.get_running_loop().call_later(_EXIT_STATUS_DELAY, self._fail, lost.result())

    async def _stop_nats(self) -> None:
        await self._backend.stop(0.0 if self.failed.done() else STOP_TIMEOUT)

    def _fail(self, reason: str) -> None:
        resolve_future(self.failed, reason)

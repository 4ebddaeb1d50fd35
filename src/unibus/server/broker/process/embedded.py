"""The backend for an embedded nats-server, which runs as a child process of the daemon."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError, StartupError, reason_of
from unibus.files import write_new
from unibus.model.addresses import host_port, reached_at
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process import binary, config
from unibus.server.broker.process.interface import Reached
from unibus.server.broker.process.listeners import reserve_port
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.process.route_log import RouteLog
from unibus.server.broker.process.write_errors import wait_for_write_error
from unibus.server.broker.stream import disk
from unibus.server.broker.stream.disk_limit import measured_limit, out_of_reach
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.broker.tls import comes_to_show
from unibus.tasks import end_tasks


class Embedded:
    """Implements `ServerBackend` with a child process."""

    kind = "embedded"
    lease: int | None = None  # not needed: the process is killed if a revocation fails

    def __init__(self, options: BrokerOptions, keys: BusKeys, log: FilteringBoundLogger) -> None:
        self._options = options
        self._keys = keys
        self._log = log
        self._binary = Path()
        self._child: NatsProcess | None = None
        self._digest: asyncio.Task[str] | None = None
        self._reserved_ports = ExitStack()
        self._write_monitor: asyncio.Task[None] | None = None
        self._write_error = ""
        self._routes = RouteLog([host for host, _ in options.cluster.peers] if options.cluster else [])
        self.port, self.ws_port = options.port, options.ws_port

    async def prepare(self) -> None:
        """Locate nats-server and create its directories."""
        self._binary = binary.find(self._options.binary)
        for directory in (self._options.run_dir, self._options.store_dir):
            try:
                directory.mkdir(mode=0o700, exist_ok=True)
                directory.chmod(0o700)
            except OSError as error:
                raise StartupError(f"cannot create {directory}: {reason_of(error)}") from error

    async def start(self, over: Callable[[str], None]) -> None:
        """Check the executable, which may have been replaced, then write the configuration and start the process."""
        await binary.check(self._binary)
        options = self._options
        self._reserve_ports()
        path = options.run_dir / "nats-server.conf"
        try:
            most = options.max_store
            if most is None:
                most = await asyncio.to_thread(measured_limit, options.store_dir)
            told = out_of_reach(most) if options.records else most
            path.unlink(missing_ok=True)
            write_new(path, config.render(options, self._keys, self.port, self.ws_port, told).encode())
        except OSError as error:
            raise BrokerUnavailableError(f"{path} cannot be written: {reason_of(error)}") from error
        # Computed concurrently, so that it does not delay the start.
        self._digest = asyncio.create_task(binary.digest(self._binary, path, options.descriptors), name="config digest")
        self._child = await NatsProcess.start(self._binary, path, self._log, options.descriptors, self._routes)
        self._child.ended.add_done_callback(lambda ended: None if ended.cancelled() else over(ended.result()))

    def _reserve_ports(self) -> None:
        options, hold = self._options, self._reserved_ports.enter_context
        self.port = hold(reserve_port(options.host, self.port, "--nats-bind"))
        if options.ws_host is not None:
            self.ws_port = hold(reserve_port(options.ws_host, self.ws_port, "--nats-ws-bind"))
        if options.cluster is not None and options.cluster.port:
            hold(reserve_port(options.cluster.host, options.cluster.port, "--cluster-bind"))

    def refused(self) -> str:
        """Return a hint from the server's log about rejected routes, for display only."""
        return self._routes.trouble(asyncio.get_running_loop().time())

    async def digest(self) -> str | None:
        """Return the digest that nats-server computes for the generated configuration."""
        return await self._digest if self._digest is not None else None

    async def reach(self) -> Reached:
        """Wait until the server listens, and return its endpoint."""
        options = self._options
        if self._child is None:
            raise BrokerUnavailableError("nats-server was not started")
        await self._child.wait_listening(options.host, self.port)  # the WebSocket listener opens before this one
        tls = options.tls.context() if options.tls else None
        return Reached(f"nats://{host_port(reached_at(options.host), self.port)}", tls, options.node)

    async def vet(self, links: SystemConnections) -> None:
        """Start monitoring for write errors. The configuration is our own and needs no check."""
        self._write_monitor = asyncio.create_task(self._monitor_writes(links), name="write error monitor")

    async def _monitor_writes(self, links: SystemConnections) -> None:
        self._write_error = await wait_for_write_error(links, self._options)

    async def renew(self) -> None:
        """Reload. nats-server authorizes all connections again, which they do not notice."""
        if self._child is not None:
            self._child.reload()
            if self._options.tls is not None:
                await comes_to_show(reached_at(self._options.host), self.port, self._options.tls.context())

    def shortage(self) -> str:
        """Describe a full disk or a failed write."""
        if (short := disk.shortage(self._options.store_dir)) or not self._write_error:
            return short
        return f"nats-server cannot store messages: {self._write_error}"

    def stuck(self) -> bool:
        """Return whether a write has failed and the disk has space again."""
        return bool(self._write_error) and not disk.shortage(self._options.store_dir)

    async def drain(self) -> bool:
        """Enter lame duck mode, in which the server also hands over leadership and stops storing messages."""
        if self._child is not None:
            self._child.drain()
        return True

    async def subdue(self) -> None:
        """Kill the process."""
        if self._child is not None:
            await self._child.kill()

    async def stop(self, grace: float) -> None:
        """Stop the process and wait for it. It is killed after `grace` seconds."""
        self._reserved_ports.close()
        await end_tasks(self._write_monitor)
        self._write_error = ""
        if self._child is not None:
            await self._child.stop(grace)
            self._child = None
        if self._digest is not None:  # await rather than cancel it, so that its subprocess is reaped
            await asyncio.gather(self._digest, return_exceptions=True)
            self._digest = None

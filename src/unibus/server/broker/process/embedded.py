"""The backend for an embedded nats-server, which runs as a child process of the daemon."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError, StartupError, describe_os_error
from unibus._util.addresses import connect_host, host_port
from unibus._util.files import write_new
from unibus._util.tasks import BackgroundTasks
from unibus.server.broker.filestore.stale_index import remove_stale_indexes
from unibus.server.broker.process import binary, config
from unibus.server.broker.process.interface import NatsAddress
from unibus.server.broker.process.listeners import reserve_port
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.process.route_log import RouteLog
from unibus.server.broker.process.write_errors import wait_for_write_error
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.settings.tls import wait_for_certificate
from unibus.server.broker.snapshots import mirror
from unibus.server.broker.stream.disk import describe_space_problem, measure_limit
from unibus.server.broker.system_connections import SystemConnections


class EmbeddedNats:
    """Implements `NatsBackend` with a child process."""

    kind = "embedded"
    lease: int | None = None  # not needed: the process is killed if a revocation fails

    def __init__(self, options: BrokerOptions, keys: BrokerKeys, log: FilteringBoundLogger) -> None:
        self._options = options
        self._keys = keys
        self._log = log
        self._binary = Path()
        self._process: NatsProcess | None = None
        self._digest_task: asyncio.Task[str] | None = None
        self._reserved_ports = ExitStack()
        self._write_error = ""
        self._route_log = RouteLog([host for host, _ in options.cluster.peers] if options.cluster else [])
        self.port = options.port

    async def prepare(self) -> None:
        """Locate nats-server and create its directories."""
        self._binary = binary.find(self._options.binary)
        for directory in (self._options.run_dir, self._options.store_dir):
            try:
                directory.mkdir(mode=0o700, exist_ok=True)
                directory.chmod(0o700)
            except OSError as error:
                raise StartupError(f"cannot create {directory}: {describe_os_error(error)}") from error

    async def start(self, on_exit: Callable[[str], None]) -> None:
        """Check the executable, which may have been replaced, then start the process and wait until it listens."""
        await binary.check_version(self._binary)
        options = self._options
        self._reserve_ports()
        await asyncio.to_thread(mirror.remove_leftover, options.store_dir)
        await asyncio.to_thread(remove_stale_indexes, options.store_dir)
        path = options.run_dir / "nats-server.conf"
        try:
            max_store = options.max_store
            if max_store is None:
                max_store = await asyncio.to_thread(measure_limit, options.store_dir)
            path.unlink(missing_ok=True)
            write_new(path, config.render(options, self._keys, self.port, max_store).encode())
        except OSError as error:
            raise BrokerUnavailableError(f"{path} cannot be written: {describe_os_error(error)}") from error
        # Computed concurrently, so that it does not delay the start.
        self._digest_task = asyncio.create_task(
            binary.config_digest(self._binary, path, options.descriptors), name="config digest"
        )
        self._process = await NatsProcess.start(self._binary, path, self._log, options.descriptors, self._route_log)
        self._process.exited.add_done_callback(lambda task: None if task.cancelled() else on_exit(task.result()))
        await self._process.wait_listening(options.host, self.port)

    def _reserve_ports(self) -> None:
        options = self._options
        enter = self._reserved_ports.enter_context
        self.port = enter(reserve_port(options.host, self.port, "--nats-bind"))
        if options.cluster is not None and options.cluster.port:
            enter(reserve_port(options.cluster.host, options.cluster.port, "--cluster-bind"))

    def route_hint(self) -> str:
        """Return a hint from nats-server's log about rejected routes, for display only."""
        return self._route_log.hint(asyncio.get_running_loop().time())

    async def config_digest(self) -> str | None:
        """Return the digest that nats-server computes for the generated configuration."""
        return await self._digest_task if self._digest_task is not None else None

    async def wait_ready(self) -> NatsAddress:
        """Return nats-server's endpoint. `start` has already waited for it."""
        options = self._options
        tls = options.tls.context() if options.tls else None
        pid = None if self._process is None else self._process.pid
        return NatsAddress(f"nats://{host_port(connect_host(options.host), self.port)}", tls, options.node, pid=pid)

    async def attach(self, conns: SystemConnections, tasks: BackgroundTasks) -> None:
        """Start monitoring for write errors. The configuration is our own and needs no check."""
        tasks.spawn(self._monitor_writes(conns), "write error monitor")

    async def _monitor_writes(self, conns: SystemConnections) -> None:
        if self._process is not None:
            self._write_error = await wait_for_write_error(conns, self._options, self._process.write_error_logged)

    async def reload_certificates(self) -> None:
        """Make nats-server reload its certificates. It reauthenticates all connections, which clients do not notice."""
        if self._process is not None:
            self._process.reload()
            if self._options.tls is not None:
                await wait_for_certificate(connect_host(self._options.host), self.port, self._options.tls.context())

    def storage_problem(self) -> str:
        """Describe a full disk or a failed write."""
        if (problem := describe_space_problem(self._options.store_dir)) or not self._write_error:
            return problem
        return f"nats-server cannot store messages: {self._write_error}"

    def count_bytes_read(self) -> int:
        """Return the total that the current process has read."""
        return 0 if self._process is None else self._process.count_bytes_read()

    def needs_restart(self) -> bool:
        """Return whether a write has failed and the disk has space again."""
        return bool(self._write_error) and not describe_space_problem(self._options.store_dir)

    async def drain(self) -> bool:
        """Enter lame duck mode, in which nats-server also hands over leadership and stops storing messages."""
        if self._process is not None:
            self._process.drain()
        return True

    async def kill(self) -> None:
        """Kill the process."""
        if self._process is not None:
            await self._process.kill()

    async def stop(self, grace: float) -> None:
        """Stop the process and wait for it. It is killed after `grace` seconds."""
        self._reserved_ports.close()
        self._write_error = ""
        if self._process is not None:
            await self._process.stop(grace)
            self._process = None
        if self._digest_task is not None:  # await rather than cancel it, so that its subprocess is reaped
            await asyncio.gather(self._digest_task, return_exceptions=True)
            self._digest_task = None

"""The backend for an external nats-server, which is used only while its current configuration is verified.

The daemon cannot kill this nats-server when a revocation fails. Instead, each session starts by disconnecting all
members, so that they are authorized again. Until then, a lease limits the lifetime of each connection.
"""

import asyncio
import contextlib
import json
import ssl
from collections.abc import Callable, Mapping

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError, StartupError
from unibus._transport import nats_compat
from unibus._util.tasks import BackgroundTasks
from unibus._util.tls import create_client_context
from unibus.model import subjects
from unibus.server.broker.auth.callout import CalloutCodec
from unibus.server.broker.consumers import listing
from unibus.server.broker.external import preflight
from unibus.server.broker.external.probe import CalloutProbe
from unibus.server.broker.process.connz import fetch_connections
from unibus.server.broker.process.interface import NatsAddress
from unibus.server.broker.settings.options import BrokerOptions, ExternalOptions
from unibus.server.broker.system_connections import SystemConnections, connect_ingest

CONNECT_TIMEOUT = 5.0
POLL_INTERVAL = 5.0
_MAX_INFO_BYTES = 65_536
_PAGE_SIZE = 512
_RETRY_INTERVAL = 0.02
_DELIVERY_PREFIX = "dlv."


class ExternalNats:
    """Implements `NatsBackend` without owning a process. `clock` returns Unix seconds."""

    kind = "external"

    def __init__(
        self,
        options: BrokerOptions,
        external: ExternalOptions,
        log: FilteringBoundLogger,
        *,
        clock: Callable[[], float],
        random: Callable[[int], bytes],
    ) -> None:
        self._options = options
        self._external = external
        self._log = log
        self._clock = clock
        self._random = random
        self._tls: ssl.SSLContext | None = None
        self._on_exit: Callable[[str], None] = lambda _reason: None
        self.lease: int | None = external.lease
        self.port = external.port

    async def prepare(self) -> None:
        """Load the CA certificates."""
        if not self._external.secure:
            return
        try:
            self._tls = create_client_context(self._external.ca)
        except OSError as error:
            raise StartupError(f"cannot load CA certificates from --nats-ca {self._external.ca}: {error}") from error

    async def start(self, on_exit: Callable[[str], None]) -> None:
        """Register the callback. There is no process to start."""
        self._on_exit = on_exit

    def route_hint(self) -> str:
        """Return no hint, because nats-server's log is not accessible."""
        return ""

    async def config_digest(self) -> None:
        """Return None, because the daemon did not write the configuration."""

    async def wait_ready(self) -> NatsAddress:
        """Check nats-server's INFO and return its endpoint."""
        info = await self._read_info()
        if problem := preflight.find_info_problem(info, secure=self._external.secure):
            raise BrokerUnavailableError(f"the nats-server at {self._external.address} {problem}")
        return NatsAddress(self._external.address, self._tls, str(info["server_name"]), preflight.CONFIG_HINT)

    async def attach(self, conns: SystemConnections, tasks: BackgroundTasks) -> None:
        """Disconnect all members, then verify the configuration and watch it for changes."""
        prefix = f"the nats-server at {self._external.address}"
        try:
            server_id = await self._check_logins(conns)
            evicted = await disconnect_all(conns, server_id)
            revision = await preflight.check_config(conns, server_id, self._options.max_payload)
            probe = CalloutProbe(
                conns, CalloutCodec(self._external.keys, server_id, clock=self._clock, random=self._random)
            )
            await probe.run(self._external.address, self._tls)
            await delete_all_consumers(conns)
        except preflight.PreflightError as problem:
            raise BrokerUnavailableError(f"{prefix} {problem}") from problem
        if evicted:
            self._log.info("disconnected existing clients for reauthorization", connections=evicted)
        tasks.spawn(self._watch_config(conns, server_id, revision), "configuration watch")

    async def reload_certificates(self) -> None:
        """Do nothing: nats-server's operator renews its certificate."""

    def storage_problem(self) -> str:
        """Report no problem, because nats-server's disk is not accessible."""
        return ""

    def count_bytes_read(self) -> int:
        """Return 0, because nats-server's process is not accessible."""
        return 0

    def needs_restart(self) -> bool:
        """Return False: restarts are up to nats-server's operator."""
        return False

    async def drain(self) -> bool:
        """Return False: nats-server keeps serving, and no rights change while the daemon is down."""
        return False

    async def kill(self) -> None:
        """Log the failure. The next session disconnects all members."""
        self._log.error("revocation delayed until nats-server responds", address=self._external.address)

    async def stop(self, grace: float) -> None:
        """Do nothing: nats-server's operator stops it."""

    async def _check_logins(self, conns: SystemConnections) -> str:
        """Check that each of the daemon's logins is in the right account, and return nats-server's id."""
        try:
            ingest = await connect_ingest(self._external.address, self._external.keys, self._log, self._tls)
        except BrokerUnavailableError as error:
            raise preflight.PreflightError(f"rejects the login of the ingest service{preflight.CONFIG_HINT}") from error
        try:
            return await preflight.check_logins(conns, ingest)
        finally:
            await nats_compat.close(ingest)

    async def _read_info(self) -> Mapping[str, object]:
        external = self._external
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                name = external.host if self._tls else None
                reader, writer = await asyncio.open_connection(
                    external.host, external.port, ssl=self._tls, server_hostname=name, limit=_MAX_INFO_BYTES
                )
                try:
                    line = await reader.readline()
                finally:
                    writer.transport.abort()
        except (OSError, TimeoutError, ValueError) as error:
            raise BrokerUnavailableError(
                f"the nats-server at {external.address} cannot be reached: {preflight.describe_connect_error(error)}"
            ) from error
        with contextlib.suppress(ValueError):
            info = json.loads(line.removeprefix(b"INFO "))
            if isinstance(info, dict) and {"server_id", "server_name", "version"} <= set(info):
                return info
        raise BrokerUnavailableError(
            f"there is no nats-server at {external.address}: something else responds there, so check --nats-url"
        )

    async def _watch_config(self, conns: SystemConnections, server_id: str, revision: str) -> None:
        """End the session when the configuration changes, so that the next session verifies the change."""
        while True:
            await asyncio.sleep(POLL_INTERVAL)
            with contextlib.suppress(BrokerUnavailableError):  # the session monitor handles an unresponsive nats-server
                if await preflight.fetch_config_revision(conns, server_id) != revision:
                    self._on_exit("the nats-server configuration changed and must be verified again")
                    return


async def disconnect_all(conns: SystemConnections, server_id: str) -> int:
    """Close all members' connections and return their number.

    Rights may have changed while no daemon was running, and the owners of existing connections are unknown.
    """
    closed_cids: set[int] = set()
    while connections := (await fetch_connections(conns, server_id, limit=_PAGE_SIZE)).connections:
        cids = [connection.cid for connection in connections]
        await conns.kick(server_id, cids)
        closed_cids.update(cids)
        await asyncio.sleep(_RETRY_INTERVAL)  # nats-server closes the connections after responding
    return len(closed_cids)


async def delete_all_consumers(conns: SystemConnections) -> None:
    """Delete the consumers of all deliveries."""
    if await conns.js.stream_info(subjects.STREAM) is None:
        return
    consumers, _ = await listing.list_consumers(conns)
    names = [consumer.name for consumer in consumers if consumer.config.deliver_subject.startswith(_DELIVERY_PREFIX)]
    await listing.delete_consumers(conns, names)

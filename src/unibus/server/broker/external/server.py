"""The backend for an external nats-server, which is used only while its current configuration is verified.

The daemon cannot kill this server when a revocation fails. Instead, each session starts by disconnecting all members,
so that they are authorized again. Until then, a lease limits the lifetime of each connection.
"""

import asyncio
import contextlib
import json
import ssl
from collections.abc import Callable, Mapping

from structlog.typing import FilteringBoundLogger

from unibus import nats_compat
from unibus.crypto.trust import trusting
from unibus.errors import BrokerUnavailableError, StartupError
from unibus.server.broker.auth.callout import CalloutCodec
from unibus.server.broker.external import eviction, preflight
from unibus.server.broker.external.probe import Probe
from unibus.server.broker.options import BrokerOptions, External
from unibus.server.broker.process.interface import Reached
from unibus.server.broker.system_connections import SystemConnections, dial_ingest
from unibus.tasks import end_tasks

ANSWER_WITHIN = 5.0
LOOK_EVERY = 5.0
_LONGEST_INFO = 65_536


class ExternalServer:
    """Implements `ServerBackend` without owning a process. `clock` returns Unix seconds."""

    kind = "external"

    def __init__(
        self,
        options: BrokerOptions,
        external: External,
        log: FilteringBoundLogger,
        *,
        clock: Callable[[], float],
        random: Callable[[int], bytes],
    ) -> None:
        self._options, self._external, self._log = options, external, log
        self._clock, self._random = clock, random
        self._tls: ssl.SSLContext | None = None
        self._over: Callable[[str], None] = lambda _reason: None
        self._watch: asyncio.Task[None] | None = None
        self.lease: int | None = external.lease
        self.port, self.ws_port = external.port, 0

    async def prepare(self) -> None:
        """Load the CA certificates."""
        if not self._external.secure:
            return
        try:
            self._tls = trusting(self._external.ca)
        except OSError as error:
            raise StartupError(f"cannot load CA certificates from --nats-ca {self._external.ca}: {error}") from error

    async def start(self, over: Callable[[str], None]) -> None:
        """Register the callback. There is no process to start."""
        self._over = over

    def refused(self) -> str:
        """Return no hint, because the server's log is not accessible."""
        return ""

    async def digest(self) -> None:
        """Return None, because the daemon did not write the configuration."""

    async def reach(self) -> Reached:
        """Check the server's INFO and return its endpoint."""
        told = await self._greeting()
        if trouble := preflight.greeting_trouble(told, secure=self._external.secure):
            raise BrokerUnavailableError(f"the nats-server at {self._external.address} {trouble}")
        return Reached(self._external.address, self._tls, str(told["server_name"]), preflight.ADVICE)

    async def vet(self, links: SystemConnections) -> None:
        """Disconnect all members, then verify the configuration and watch it for changes."""
        where = f"the nats-server at {self._external.address}"
        try:
            server = await self._check_logins(links)
            sent_away = await eviction.send_away(links, server)
            seen = await preflight.look(links, server, self._options.max_payload)
            probe = Probe(links, CalloutCodec(self._external.keys, server, clock=self._clock, random=self._random))
            await probe.run(self._external.address, self._tls)
            await eviction.end_deliveries(links)
        except preflight.Unfit as trouble:
            raise BrokerUnavailableError(f"{where} {trouble}") from trouble
        if sent_away:
            self._log.info("disconnected existing clients for reauthorization", connections=sent_away)
        self._watch = asyncio.create_task(self._watch_settings(links, server, seen), name="external nats-server")

    async def renew(self) -> None:
        """Do nothing: the server's operator renews its certificate."""

    def shortage(self) -> str:
        """Report no problem, because the server's disk is not accessible."""
        return ""

    def stuck(self) -> bool:
        """Return False: restarts are up to the server's operator."""
        return False

    async def drain(self) -> bool:
        """Return False: the server keeps serving, and no rights change while the daemon is down."""
        return False

    async def subdue(self) -> None:
        """Log the failure. The next session disconnects all members."""
        self._log.error("revocation delayed until nats-server responds", address=self._external.address)

    async def stop(self, grace: float) -> None:  # noqa: ARG002 - required by the interface
        """Stop watching the configuration."""
        await end_tasks(self._watch)
        self._watch = None

    async def _check_logins(self, links: SystemConnections) -> str:
        """Check that each of the daemon's logins is in the right account, and return the server's id."""
        try:
            ingest = await dial_ingest(self._external.address, self._external.keys, self._log, self._tls)
        except BrokerUnavailableError as error:
            raise preflight.Unfit(f"rejects the login of the ingest service{preflight.ADVICE}") from error
        try:
            return await preflight.one_server(links, ingest)
        finally:
            await nats_compat.close(ingest)

    async def _greeting(self) -> Mapping[str, object]:
        external = self._external
        try:
            async with asyncio.timeout(ANSWER_WITHIN):
                name = external.host if self._tls else None
                reader, writer = await asyncio.open_connection(
                    external.host, external.port, ssl=self._tls, server_hostname=name, limit=_LONGEST_INFO
                )
                try:
                    line = await reader.readline()
                finally:
                    writer.transport.abort()
        except (OSError, TimeoutError, ValueError) as error:
            raise BrokerUnavailableError(
                f"the nats-server at {external.address} cannot be reached: {preflight.why_unreached(error)}"
            ) from error
        with contextlib.suppress(ValueError):
            told = json.loads(line.removeprefix(b"INFO "))
            if isinstance(told, dict) and {"server_id", "server_name", "version"} <= set(told):
                return told
        raise BrokerUnavailableError(f"there is no nats-server at {external.address}")

    async def _watch_settings(self, links: SystemConnections, server: str, seen: str) -> None:
        """End the session when the configuration changes, so that the next one verifies it."""
        while True:
            await asyncio.sleep(LOOK_EVERY)
            with contextlib.suppress(BrokerUnavailableError):  # the session monitor handles an unresponsive server
                if await preflight.settings(links, server) != seen:
                    self._over("the nats-server configuration changed and must be verified again")
                    return

"""A nats-server that somebody else runs: checked, and cleared of connections that nobody has authorized.

It cannot be killed. So each run on it begins by disconnecting everybody: that ends connections that a revocation did
not reach, and all others are authorized again. Until then, a lease limits how long a connection lasts. Must never use a
server whose present configuration was not checked.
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
    """Implements `server.broker.process.interface.Server` without a process. `clock` gives Unix seconds."""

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
        """Read the authorities of its certificate. Raises StartupError."""
        if not self._external.secure:
            return
        try:
            self._tls = trusting(self._external.ca)
        except OSError as error:
            raise StartupError(f"--nats-ca {self._external.ca} holds no usable authorities: {error}") from error

    async def start(self, over: Callable[[str], None]) -> None:
        """Nothing to start."""
        self._over = over

    def refused(self) -> str:
        """Its log is not ours to read."""
        return ""

    async def digest(self) -> None:
        """Nobody gave it its configuration."""

    async def reach(self) -> Reached:
        """Hear its greeting. Raises BrokerUnavailableError for one that cannot serve, or is not there."""
        told = await self._greeting()
        if trouble := preflight.greeting_trouble(told, secure=self._external.secure):
            raise BrokerUnavailableError(f"the nats-server at {self._external.address} {trouble}")
        return Reached(self._external.address, self._tls, str(told["server_name"]), preflight.ADVICE)

    async def vet(self, links: SystemConnections) -> None:
        """Disconnect everybody, and check that the server is set up as needed. Raises BrokerUnavailableError."""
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
            self._log.info("connections were sent away to be decided on anew", connections=sent_away)
        self._watch = asyncio.create_task(self._watch_settings(links, server, seen), name="external nats-server")

    async def renew(self) -> None:
        """Nothing: its certificate is for its owner to renew."""

    def shortage(self) -> str:
        """Nothing that could be seen from here."""
        return ""

    def stuck(self) -> bool:
        """No: when it begins anew is its operator's to say."""
        return False

    async def drain(self) -> bool:
        """Not done: it serves on, and while no daemon runs nobody's rights change."""
        return False

    async def subdue(self) -> None:
        """Nothing more can be done from here than what the next life begins with."""
        self._log.error("a revocation waits until the nats-server obeys again", address=self._external.address)

    async def stop(self, grace: float) -> None:  # noqa: ARG002 - the port's signature
        """Stop looking."""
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
        """The INFO that the server sends first, after the TLS handshake if there is one."""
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
        """End this run when the server's configuration changes: then everything is checked again."""
        while True:
            await asyncio.sleep(LOOK_EVERY)
            with contextlib.suppress(
                BrokerUnavailableError
            ):  # that it does not answer is for the life itself to notice
                if await preflight.settings(links, server) != seen:
                    self._over("the nats-server's configuration was changed, and is looked at anew")
                    return

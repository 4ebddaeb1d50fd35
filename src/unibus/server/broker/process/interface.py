"""The interface that the embedded and the external nats-server share."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from unibus._util.tasks import BackgroundTasks
from unibus.server.broker.system_connections import SystemConnections


@dataclass(frozen=True, slots=True)
class NatsAddress:
    """How the daemon reaches a nats-server.

    Attributes:
        hint: Appended to the error if the login fails.
        pid: The process id, if the daemon has started that nats-server.
    """

    address: str
    tls: ssl.SSLContext | None
    name: str
    hint: str = ""
    pid: int | None = None


class NatsBackend(Protocol):
    """A nats-server across all sessions. Each session runs from `start` to `stop`.

    Attributes:
        kind: The backend's name in `/healthz`.
        lease: Seconds after which a connection must be authorized again; None for no limit.
        port: The client port. It may be 0 before the first session, and is constant afterwards.
    """

    kind: str
    lease: int | None
    port: int

    async def prepare(self) -> None:
        """Do the one-time setup.

        Raises:
            StartupError: A prerequisite is missing.
        """

    async def start(self, on_exit: Callable[[str], None]) -> None:
        """Start a session. `on_exit` is called with the reason if the session ends unexpectedly.

        Raises:
            BrokerUnavailableError: The start failed and may be retried.
            StartupError: The operator has to intervene.
        """

    def route_hint(self) -> str:
        """Return why the other nodes reject this node's routes and what to do, or "" if unknown."""

    async def config_digest(self) -> str | None:
        """Return the digest of the configuration that the daemon wrote, or None if it wrote none."""

    async def wait_ready(self) -> NatsAddress:
        """Wait until nats-server listens, and return its endpoint.

        Raises:
            BrokerUnavailableError: nats-server exited, is unreachable or is unsuitable.
        """

    async def attach(self, conns: SystemConnections, tasks: BackgroundTasks) -> None:
        """Ensure that only this daemon admits members, and monitor nats-server in `tasks`.

        Raises:
            BrokerUnavailableError: nats-server is misconfigured or does not respond.
        """

    async def reload_certificates(self) -> None:
        """Reload the certificate files and wait until nats-server presents the new certificate.

        Raises:
            BrokerUnavailableError: The reload failed.
        """

    def storage_problem(self) -> str:
        """Return why messages cannot be stored now or soon, or "" if they can."""

    def count_bytes_read(self) -> int:
        """Return the total that nats-server has read from files and sockets, or 0 if it is unknown."""

    def needs_restart(self) -> bool:
        """Return whether nats-server has stopped storing messages and a restart would fix it."""

    async def drain(self) -> bool:
        """Reject new connections and tell clients to reconnect elsewhere. Return False if unsupported."""

    async def kill(self) -> None:
        """Stop nats-server from serving, if possible, after a failed revocation."""

    async def stop(self, grace: float) -> None:
        """End the session within `grace` seconds."""

"""The interface to a nats-server, whoever runs it.

`server.broker.process.embedded` and `server.broker.external.server` implement it.
"""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from unibus.server.broker.system_connections import SystemConnections


@dataclass(frozen=True, slots=True)
class Reached:
    """How the daemon connects: URL, TLS settings, and the name by which the server calls itself.

    `advice` is added to the error if the server refuses the daemon.
    """

    address: str
    tls: ssl.SSLContext | None
    name: str
    advice: str = ""


class Server(Protocol):
    """A nats-server through all its runs. Each begins with `start` and ends with `stop`.

    `kind` is its name in `/healthz`. `lease` is how many seconds a connection may last before it is authorized again,
    None without a limit. `port` and `ws_port` are where members connect; they stay the same in all runs, and are 0
    before the first.
    """

    kind: str
    lease: int | None
    port: int
    ws_port: int

    async def prepare(self) -> None:
        """Check once what every run needs. Raises StartupError."""

    async def start(self, over: Callable[[str], None]) -> None:
        """Begin a run; `over` is called with the reason if it ends by itself.

        Raises BrokerUnavailableError, or StartupError if only a person can help.
        """

    def refused(self) -> str:
        """Why the other servers of its cluster do not let it in, and what to do; empty if nothing tells that."""

    async def digest(self) -> str | None:
        """The digest of the configuration that the server was given, None if we did not give it one."""

    async def reach(self) -> Reached:
        """Where to connect, once somebody listens there. Raises BrokerUnavailableError."""

    async def vet(self, links: SystemConnections) -> None:
        """Make sure that only this daemon admits members. Raises BrokerUnavailableError."""

    async def renew(self) -> None:
        """Make it load the certificate files again; return when it shows the new one. Raises BrokerUnavailableError."""

    def shortage(self) -> str:
        """Why it cannot store messages, or soon cannot; empty if it can."""

    def stuck(self) -> bool:
        """Whether it stores no messages although it could again, so that a restart helps."""

    async def drain(self) -> bool:
        """Refuse new connections and ask members to leave, because this run is about to end; whether it can do that."""

    async def subdue(self) -> None:
        """It did not obey: stop it from serving anybody, as far as we can."""

    async def stop(self, grace: float) -> None:
        """End this run, within `grace` seconds."""

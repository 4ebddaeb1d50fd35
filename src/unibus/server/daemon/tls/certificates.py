"""A node's listener certificate and route certificate, both optional."""

import os
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass

from structlog.typing import FilteringBoundLogger

from unibus.model.api.health import TlsStatus
from unibus.server.daemon.tls.files import RouteTlsFiles, TlsFiles
from unibus.server.daemon.tls.listeners import ListenerCertificates
from unibus.server.daemon.tls.routes import RouteCertificates


@dataclass(frozen=True, slots=True)
class CaExpiries:
    """When the CAs of the listeners', the routes' and the clients' certificates expire, in Unix seconds, if known."""

    listener: float | None = None
    route: float | None = None
    client: float | None = None


class NodeCertificates:
    """Loads both certificates and keeps them until `stack` closes.

    Raises:
        StartupError: A file is unreadable or invalid.
    """

    def __init__(
        self, listeners: TlsFiles | None, routes: RouteTlsFiles | None, stack: AsyncExitStack, log: FilteringBoundLogger
    ) -> None:
        self._log = log
        self.listeners: ListenerCertificates | None = None
        self.routes: RouteCertificates | None = None
        if listeners is not None:
            self.listeners = stack.enter_context(
                ListenerCertificates(listeners, log, clock=time.time, random=os.urandom)
            )
        if routes is not None:
            self.routes = stack.enter_context(RouteCertificates(routes, listeners, log, clock=time.time))

    @property
    def route_error(self) -> str:
        """Why the last route certificate reload failed, or an empty string."""
        return self.routes.reload_error if self.routes is not None else ""

    async def probe(self, host: str, port: int) -> None:
        """Record which certificate the HTTP listener actually serves.

        Raises:
            StartupError: The handshake failed.
        """
        if self.listeners is not None:
            await self.listeners.probe(host, port)

    def status(self) -> TlsStatus | None:
        """Return the listener certificate's status, or None without TLS."""
        return self.listeners.status() if self.listeners is not None else None

    def ca_expiries(self) -> CaExpiries:
        """Return when the loaded CAs expire."""
        return CaExpiries(
            listener=self.listeners.ca_expiry if self.listeners else None,
            route=self.routes.ca_expiry if self.routes else None,
            client=self.listeners.find_client_ca_expiry() if self.listeners else None,
        )

    async def renew(self, host: str, port: int, reload_broker: Callable[[], Awaitable[None]]) -> None:
        """Reload the certificate files without dropping connections or routes. Failures are logged."""
        if self.listeners is None and self.routes is None:
            self._log.info("nothing to renew: there is no certificate")
        if self.listeners is not None:
            await self.listeners.renew(host, port, reload_broker)
        if self.routes is not None:
            await self.routes.renew(reload_broker)

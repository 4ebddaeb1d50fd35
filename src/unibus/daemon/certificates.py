"""All certificates of a node: those for clients, and those for the routes to other nodes.

A node may have either, both or none. Without any, the large libraries for reading them must not be loaded.
"""

import os
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from structlog.typing import FilteringBoundLogger

from unibus.bus.options import BusOptions
from unibus.daemon.bus_side import bus_options
from unibus.daemon.config.options import Options
from unibus.model.health import (
    TlsStatus,
)

if TYPE_CHECKING:
    from unibus.daemon.route_tls import RouteCertificates
    from unibus.daemon.tls import Certificates


class NodeCertificates:
    """Those that `options` name, open until `stack` is closed. Raises StartRefused for files that cannot be used."""

    def __init__(self, options: Options, stack: AsyncExitStack, log: FilteringBoundLogger) -> None:
        self._options = options
        self._log = log
        self.served = _served(options, stack, log)
        """What clients see."""
        self._routes = _of_routes(options, stack, log)

    @property
    def route_trouble(self) -> str:
        """Why the routes' certificate that was last offered was not taken up; empty when it was."""
        return self._routes.trouble if self._routes is not None else ""

    def bus_options(self) -> BusOptions:
        """What the data plane is told, its certificates among it."""
        return bus_options(
            self._options,
            self.served.bus if self.served is not None else None,
            self._routes.bus if self._routes is not None else None,
        )

    async def look(self, port: int) -> None:
        """Note what the control plane on `port` really serves. Raises StartRefused."""
        if self.served is not None:
            await self.served.look(self._options.http_host, port)

    def status(self) -> TlsStatus | None:
        """What `/healthz` is told of what clients see; None without TLS."""
        return self.served.status() if self.served is not None else None

    async def renew(self, port: int, renew_bus: Callable[[], Awaitable[None]]) -> None:
        """Take up what was renewed on disk; connections and routes stay. What fails is logged."""
        if self.served is None and self._routes is None:
            self._log.info("nothing to renew: there is no certificate")
        if self.served is not None:
            await self.served.renew(self._options.http_host, port, renew_bus)
        if self._routes is not None:
            await self._routes.renew(renew_bus)


def _served(options: Options, stack: AsyncExitStack, log: FilteringBoundLogger) -> "Certificates | None":
    if options.tls is None:
        return None
    from unibus.daemon.tls import Certificates

    return stack.enter_context(Certificates(options.tls, log, clock=time.time, random=os.urandom))


def _of_routes(options: Options, stack: AsyncExitStack, log: FilteringBoundLogger) -> "RouteCertificates | None":
    if options.cluster is None or options.cluster.tls is None:
        return None
    from unibus.daemon.route_tls import RouteCertificates

    return stack.enter_context(RouteCertificates(options.cluster.tls, options.tls, log, clock=time.time))

"""Collects the status of a node's components for `/healthz` and `/readyz`."""

import time
from collections.abc import Callable

from unibus import __version__
from unibus.errors import RestoreCooldownError, StorageUnavailableError
from unibus.model.health import Health, StoreStatus
from unibus.server.broker.broker import Broker
from unibus.server.daemon.state import NodeState
from unibus.server.daemon.tls.certificates import NodeCertificates
from unibus.server.http.auth import check_open
from unibus.server.http.routes.health import health, unready


class NodeHealth:
    """The health and readiness of one node. `started_at` is on the monotonic clock."""

    def __init__(self, state: NodeState, bus: Broker, certificates: NodeCertificates, started: float) -> None:
        self._state = state
        self._bus = bus
        self._certificates = certificates
        self._started = started

    async def report(self) -> Health:
        """Return the report for `/healthz`."""
        state = self._state
        try:
            store = await state.store.posture()
        except StorageUnavailableError as error:
            store = StoreStatus(engine=state.options.store, reasons=[error.message])
        return health(
            node=state.options.node_name,
            version=__version__,
            uptime=time.monotonic() - self._started,
            founded=state.founded,
            store=store,
            broker=self._bus.status(),
            tls=self._certificates.status(),
            nodes=state.joining.status(),
            route_trouble=self._certificates.route_trouble,
            damage=state.damage.summary,
            closed=_refusal(state.books.check_moved) or _refusal(self._check_open),
            now=time.time(),
        )

    def readiness_errors(self) -> list[str]:
        """Return the reasons why this node cannot serve clients, for `/readyz`."""
        state = self._state
        return unready(
            records=_refusal(state.books.check_current),
            broker=self._bus.status(),
            joined=state.engine.kv is None or state.joining.joined,
            draining=state.joining.draining,
            clock=_refusal(state.joining.check_clock),
            closed=_refusal(self._check_open),
        )

    def _check_open(self) -> None:
        check_open(self._state.books.floor, time.time())


def _refusal(check: Callable[[], None]) -> str | None:
    try:
        check()
    except (StorageUnavailableError, RestoreCooldownError) as error:
        return error.message
    return None

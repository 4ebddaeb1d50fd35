"""Collects the status of a node's components for `/healthz` and `/readyz`."""

import time
from collections.abc import Callable

from unibus._errors import RestoreCooldownError, StorageUnavailableError
from unibus._util.version import __version__, build_id
from unibus.model.api.health import Health, StoreStatus
from unibus.server.broker.broker import Broker
from unibus.server.daemon.state import NodeState
from unibus.server.daemon.tls.certificates import NodeCertificates
from unibus.server.http.auth import check_restore_cooldown
from unibus.server.http.routes.health import build_health, readiness_errors


class HealthChecker:
    """The health and readiness of one node. `started_at` is on the monotonic clock."""

    def __init__(self, state: NodeState, broker: Broker, certificates: NodeCertificates, started_at: float) -> None:
        self._state = state
        self._broker = broker
        self._certificates = certificates
        self._started_at = started_at
        self._build = build_id()

    async def report(self) -> Health:
        """Return the report for `/healthz`."""
        state = self._state
        try:
            store = await state.store.status()
        except StorageUnavailableError as error:
            store = StoreStatus(engine=state.options.store, reasons=[error.message])
        return build_health(
            node=state.options.node_name,
            version=__version__,
            build=self._build,
            uptime=time.monotonic() - self._started_at,
            initialized=state.initialized,
            store=store,
            broker=self._broker.status(),
            blobs=state.blobs.status(),
            tls=self._certificates.status(),
            nodes=state.peers.status(),
            route_error=self._certificates.route_error,
            damage=state.damage.summary,
            closed=_error_message(state.cache.check_open) or _error_message(self._check_cooldown),
            low_space=state.reserve.problem(),
            loopback_only=state.options.loopback_only,
            now=time.time(),
        )

    def readiness_errors(self) -> list[str]:
        """Return the reasons why this node cannot serve clients, for `/readyz`."""
        state = self._state
        return readiness_errors(
            records=_error_message(state.cache.check_current),
            broker=self._broker.status(),
            joined=state.stores.kv is None or state.peers.joined,
            draining=state.peers.draining,
            clock=_error_message(state.peers.check_clock),
            closed=_error_message(self._check_cooldown),
        )

    def _check_cooldown(self) -> None:
        check_restore_cooldown(self._state.cache.restore_cutoff, time.time())


def _error_message(check: Callable[[], None]) -> str | None:
    try:
        check()
    except (StorageUnavailableError, RestoreCooldownError) as error:
        return error.message
    return None

"""The dependencies that all sessions of a node share."""

from collections.abc import Callable
from dataclasses import dataclass

from structlog.typing import FilteringBoundLogger

from unibus.errors import UnibusError
from unibus.server.broker.cluster.peers import Peers
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process.interface import Server
from unibus.server.broker.stream.loss import Marker
from unibus.server.services.interfaces import BusPolicy, Decided, Scaled, Undelivered


@dataclass(frozen=True, slots=True)
class SessionContext:
    """Settings and collaborators that outlive a session. `Broker` documents the clocks and callbacks."""

    options: BrokerOptions
    server: Server
    keys: BusKeys
    marker: Marker
    policy: BusPolicy
    clock: Callable[[], float]
    random: Callable[[int], bytes]
    log: FilteringBoundLogger
    decided: Decided
    undelivered: Undelivered
    scaled: Scaled
    monotonic: Callable[[], float]
    current: Callable[[], str | None]
    cut_off: Callable[[str, UnibusError], None]
    peers: Peers | None

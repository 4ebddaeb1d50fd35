"""The dependencies that all sessions of a node share."""

from collections.abc import Callable
from dataclasses import dataclass

from structlog.typing import FilteringBoundLogger

from unibus.errors import UnibusError
from unibus.server.broker.cluster.peers import PeerConfirmations
from unibus.server.broker.process.interface import ServerBackend
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream.loss import LossDetector
from unibus.server.services.interfaces import AccessPolicy, DeliveryRejectedHook, LoginHook, ScaleHook


@dataclass(frozen=True, slots=True)
class SessionContext:
    """Settings and collaborators that outlive a session. `Broker` documents the clocks and callbacks."""

    options: BrokerOptions
    server: ServerBackend
    keys: BrokerKeys
    loss_detector: LossDetector
    policy: AccessPolicy
    clock: Callable[[], float]
    random: Callable[[int], bytes]
    log: FilteringBoundLogger
    on_login: LoginHook
    on_delivery_rejected: DeliveryRejectedHook
    on_scale: ScaleHook
    monotonic: Callable[[], float]
    stale_reason: Callable[[], str | None]
    on_limit_exceeded: Callable[[str, UnibusError], None]
    on_frame_stored: Callable[[int], None]
    on_frame_rejected: Callable[[str], None]
    peers: PeerConfirmations | None

"""Tracks a node's peers and decides when it may start serving.

A node serves once its replica of the records is proven current, its name is unique, and its settings match those of its
peers. Until then, the node serves only health checks, so that it cannot mistake an unreachable bus for an empty one and
create a second bus.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable

from structlog.typing import FilteringBoundLogger

from unibus import __version__
from unibus._errors import StartupError, StorageUnavailableError
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.model.api.health import BrokerStatus, HealthReason, HeartbeatStatus
from unibus.server.broker.cluster.removal import derive_peer_id
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.heartbeats import (
    Heartbeat,
    PeerState,
    SharedSettings,
    clock_skew,
    describe_broken_links,
    find_name_conflict,
    find_peer_problems,
    find_settings_conflict,
    list_peer_losses,
    node_statuses,
    parse_heartbeats,
    public_urls,
)
from unibus.server.data_dir import MESSAGES_DIR
from unibus.server.services.limits.reserve import Space, SpaceReserve
from unibus.server.store.kv.engine import KvStore

OBSERVATION_SECONDS = 2.5
"""How long a joining node looks for conflicts: enough for another node with the same name to send two heartbeats."""
OBSERVATION_POLLS = 20
"""Polls during the observation. They are frequent, because two nodes with one name overwrite each other's heartbeat."""
MAX_HEALTHY_SKEW = 5.0
"""Seconds of clock skew above which `/healthz` reports it."""
RETRY_INTERVAL = 1.0


class PeerTracker:
    """One node's view of its cluster.

    Attributes:
        kv: The shared store, once it is open. Always None with SQLite.
        draining: Whether this node is shutting down.
        joined: Whether this node has started serving.
        is_ready: Returns whether this node can serve clients now.
        broker_status: Returns the state of this node's broker.
        get_lost_until: Returns the frame number up to which this node has found a loss, if any.
        reserve: The free space of this node and its peers.
    """

    def __init__(self, options: Options, log: FilteringBoundLogger) -> None:
        self._name = options.node_name
        self._log = log
        self._instance = secrets.token_hex(8)
        self._url = options.public_url
        self._settings = SharedSettings(
            cluster=options.cluster.name if options.cluster else None,
            bus_auth=options.bus_auth,
            tls=options.tls is not None,
            route_tls=options.cluster is not None and options.cluster.tls is not None,
        )
        self.kv: KvStore | None = None
        self.draining = False
        self.joined = False
        self.is_ready: Callable[[], bool] = lambda: False
        self.broker_status: Callable[[], BrokerStatus] = BrokerStatus
        self.get_lost_until: Callable[[], int | None] = lambda: None
        self._replicas = options.replicas
        directories = [options.data_dir, *([options.data_dir / MESSAGES_DIR] if options.store == "kv" else [])]
        self.reserve = SpaceReserve(directories, self._peer_space)

    def heartbeat(self) -> bytes:
        """Return this node's encoded heartbeat."""
        space = self.reserve.measure()
        broker = self.broker_status()
        heartbeat = Heartbeat(
            instance=self._instance,
            version=__version__,
            settings=self._settings,
            url=self._url,
            draining=self.draining,
            serving=self.is_ready(),
            history_served=broker.history.served if broker.history else None,
            data_loss=broker.data_loss is not None or (self.kv is not None and self.kv.has_lost_records),
            lost_until=self.get_lost_until(),
            now=time.time(),
            receiving_from=self.kv.receiving_from() if self.kv is not None else None,
            space=(space.free, space.reserve) if space else None,
            disk_size=space.size if space else None,
        )
        return heartbeat.encode()

    def _peer_space(self) -> tuple[list[Space], int]:
        """Return the disk space of the other live nodes, and how many nodes may be full before writes must stop."""
        others = [node for node in self.node_states() if node.name != self._name]
        live = [node.heartbeat for node in others if node.alive and node.heartbeat]
        spaces = [Space(*node.space, node.disk_size) for node in live if node.space]
        # Records need a majority of their replicas. Each node that is down means that one fewer may be full.
        return spaces, (self._replicas - 1) // 2 - len(others) + len(live)

    def node_states(self) -> list[PeerState]:
        """Return the state of every node, taking the time of the newest heartbeat as the present."""
        nodes = self.kv.nodes() if self.kv is not None else {}
        now = max((heartbeat.timestamp for heartbeat in nodes.values() if heartbeat.received), default=time.time())
        return parse_heartbeats(nodes, now)

    def list_losses(self) -> list[int]:
        """Return, for each other node that reports a loss, the frame number up to which frames may be missing."""
        return list_peer_losses(self.node_states(), self._name)

    def live_nodes(self) -> list[str]:
        """Return the names of the nodes that may be serving, even if they are not known to be alive."""
        return self.kv.lease_holders() if self.kv is not None else []

    async def join(self, kv: KvStore, load_state: Callable[[], Awaitable[None]]) -> None:
        """Wait until this node may serve and `load_state` has succeeded.

        Raises:
            StartupError: Another node has the same name or different settings.
        """
        while not self.joined:
            await kv.wait_current()
            for _ in range(OBSERVATION_POLLS):
                await asyncio.sleep(OBSERVATION_SECONDS / OBSERVATION_POLLS)
                if (reason := self._find_conflict(self.node_states())) is not None:
                    raise StartupError(reason)
            try:
                await load_state()
            except StorageUnavailableError as error:
                self._log.warning("cannot load records, retrying", reason=error.message)
                await asyncio.sleep(RETRY_INTERVAL)
            else:
                self.joined = True

    def check_clock(self) -> None:
        """Check that clock skew cannot make a replayed request look fresh.

        Raises:
            StorageUnavailableError: The skew exceeds the signature window.
        """
        if abs(skew := clock_skew(self.node_states(), self._name)) > MAX_CLOCK_SKEW:
            raise StorageUnavailableError(f"this node's clock is {_format_skew(skew)}: use another node")

    def is_clock_in_sync(self) -> bool:
        """Return whether this node's clock agrees with those of its peers."""
        return self.joined and abs(clock_skew(self.node_states(), self._name)) <= MAX_HEALTHY_SKEW

    def status(self) -> HeartbeatStatus | None:
        """Return the peer status for `/healthz`, or None with SQLite."""
        if self.kv is None:
            return None
        states = self.node_states()
        reasons = [
            HealthReason(f"node {node.name} was last seen {node.age:.0f} s ago", "node-down")
            for node in states
            if not node.alive
        ]
        reasons += map(HealthReason, describe_broken_links(states))
        if (conflict := self._find_conflict(states)) is not None:
            reasons.append(HealthReason(conflict))
        skew = clock_skew(states, self._name)
        connected = self.joined and not self.draining and not reasons and abs(skew) <= MAX_CLOCK_SKEW
        if abs(skew) > MAX_HEALTHY_SKEW:
            text = f"this node's clock is {_format_skew(skew)}: check time synchronization"
            reasons.append(HealthReason(text, "clock"))
        if not self.joined and not reasons:
            reasons.append(HealthReason("this node has not joined the cluster yet"))
        if self.draining:
            reasons.append(HealthReason("this node is shutting down: use another node"))
        reasons += find_peer_problems(states, self._name, self.kv.removed_nodes())
        # This node's own heartbeat stops arriving when its replication fails.
        broker = self.broker_status()
        history = broker.history
        own_state = {"serving": self.is_ready(), "history_served": history.served if history else None}
        nodes = [
            node.model_copy(update=own_state) if node.name == self._name else node for node in node_statuses(states)
        ]
        if broker.cluster and (voter_ids := broker.cluster.voter_ids) is not None:
            members = {node.name for node in nodes}.difference(self.kv.removed_nodes())
            voters = {name for name in members if derive_peer_id(name) in voter_ids}
            nodes = [node.model_copy(update={"voter": node.name in voters}) for node in nodes]
        return HeartbeatStatus(nodes=nodes, reasons=reasons, connected=connected)

    def _find_conflict(self, states: list[PeerState]) -> str | None:
        return find_name_conflict(states, self._name, self._instance) or find_settings_conflict(
            states, self._name, self._settings
        )

    def urls(self) -> list[str]:
        """Return the public URLs of the live nodes that are not draining, or none outside a cluster."""
        return public_urls(self.node_states()) if self._settings.cluster else []


def _format_skew(seconds: float) -> str:
    return f"{abs(seconds):.0f} s {'ahead of' if seconds > 0 else 'behind'} the other nodes'"

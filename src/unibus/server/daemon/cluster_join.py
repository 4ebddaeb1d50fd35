"""Tracks a node's peers and decides when it may start serving.

A node serves once its replica of the records is proven current, its name is unique, and its settings match those of its
peers. Otherwise it only serves health checks. It must never create a new bus because it cannot see the existing one.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

from structlog.typing import FilteringBoundLogger

from unibus import __version__
from unibus.crypto.httpsig import WINDOW
from unibus.errors import StartupError, StorageUnavailableError
from unibus.model.health import HeartbeatStatus
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.heartbeats import Beat, Heard, Rules, clock_off, disagreement, hear, namesake, shown, urls

if TYPE_CHECKING:
    from unibus.server.store.kv.engine import KvStore
    from unibus.server.store.kv.follower import NodeBeat

LISTEN = 2.5
"""Long enough for another node with the same name to send two heartbeats."""
LOOKS = 20
"""Poll often, because two nodes with one name overwrite each other's heartbeat within a second."""
CLOCK_SECONDS = 5.0
"""Seconds of clock skew above which `/healthz` reports it."""
AGAIN = 1.0


class Joining:
    """One node's view of its cluster.

    Attributes:
        kv: The shared store, once it is open. Always None with SQLite.
        draining: Whether this node is shutting down.
        joined: Whether this node has started serving.
    """

    def __init__(self, options: Options, log: FilteringBoundLogger) -> None:
        self._name = options.node_name
        self._log = log
        self._instance = secrets.token_hex(8)
        self._url = options.public_url
        self._rules = Rules(
            cluster=options.cluster.name if options.cluster else None,
            bus_auth=options.bus_auth,
            tls=options.tls is not None,
            route_tls=options.cluster is not None and options.cluster.tls is not None,
        )
        self.kv: KvStore | None = None
        self._told: Mapping[str, NodeBeat] = {}
        self._off = 0.0
        self.draining = False
        self.joined = False

    def beat(self) -> bytes:
        """Return this node's encoded heartbeat."""
        beat = Beat(
            instance=self._instance,
            version=__version__,
            rules=self._rules,
            url=self._url,
            draining=self.draining,
            now=time.time(),
        )
        return beat.encoded()

    def heard(self) -> list[Heard]:
        """Return the state of every node, taking the time of the newest heartbeat as the present."""
        nodes = self.kv.nodes() if self.kv is not None else {}
        told = {name: (beat.value, beat.at) for name, beat in nodes.items()}
        return hear(told, max((at for _, at in told.values()), default=0.0))

    def alive(self) -> list[str]:
        """Return the names of the nodes with a recent heartbeat."""
        return [node.name for node in self.heard() if node.alive]

    async def join(self, kv: "KvStore", take_up: Callable[[], Awaitable[None]]) -> None:
        """Wait until this node may serve and `load_state` has succeeded.

        Raises:
            StartupError: Another node has the same name or different settings.
        """
        while not self.joined:
            await kv.wait_current()
            for _ in range(LOOKS):
                await asyncio.sleep(LISTEN / LOOKS)
                if (reason := self._objection(self.heard())) is not None:
                    raise StartupError(reason)
            try:
                await take_up()
            except StorageUnavailableError as error:
                self._log.warning("cannot load records, retrying", reason=error.message)
                await asyncio.sleep(AGAIN)
            else:
                self.joined = True

    def check_clock(self) -> None:
        """Check that clock skew cannot make a replayed request look fresh.

        Raises:
            StorageUnavailableError: The skew exceeds the signature window.
        """
        told = self.kv.nodes() if self.kv is not None else {}
        if told != self._told:  # runs on every request, but heartbeats change only once a second
            self._told, self._off = told, clock_off(self.heard(), self._name)
        if abs(self._off) > WINDOW:
            raise StorageUnavailableError(f"this node's clock is {_off(self._off)}: use another node")

    def clock_right(self) -> bool:
        """Return whether this node's clock agrees with those of its peers."""
        return self.joined and abs(clock_off(self.heard(), self._name)) <= CLOCK_SECONDS

    def status(self) -> HeartbeatStatus | None:
        """Return the peer status for `/healthz`, or None with SQLite."""
        if self.kv is None:
            return None
        heard = self.heard()
        reasons = [f"node {node.name} was last seen {node.ago:.0f} s ago" for node in heard if not node.alive]
        if (reason := self._objection(heard)) is not None:
            reasons.append(reason)
        if abs(off := clock_off(heard, self._name)) > CLOCK_SECONDS:
            reasons.append(f"this node's clock is {_off(off)}: check time synchronization")
        if not self.joined and not reasons:
            reasons.append("this node has not joined the cluster yet")
        if self.draining:
            reasons.append("this node is shutting down: use another node")
        return HeartbeatStatus(nodes=shown(heard), reasons=reasons)

    def _objection(self, heard: list[Heard]) -> str | None:
        return namesake(heard, self._name, self._instance) or disagreement(heard, self._name, self._rules)

    def urls(self) -> list[str]:
        """Return the public URLs of the live nodes that are not draining."""
        return urls(self.heard())


def _off(seconds: float) -> str:
    return f"{abs(seconds):.0f} s {'ahead of' if seconds > 0 else 'behind'} the other nodes'"

"""Decides when a node of a cluster may serve, and keeps track of the other nodes.

It serves once its copy of the records is proven current, no other node has its name, and all nodes have the same rules.
Until then, and whenever it cannot prove it, it only answers questions about its health. Must never create a bus because
it cannot see the existing one.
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
"""Seconds in which another node of this name would have spoken twice."""
LOOKS = 20
"""How often one looks meanwhile: each of two that bear a name speaks over the other's last word within a second."""
CLOCK_SECONDS = 5.0
"""From here on `/healthz` tells of a clock that is off."""
AGAIN = 1.0
"""Seconds until what failed is tried again."""


class Joining:
    """One node's place among the others. `beat` is what it tells them; `draining` is set when it is about to end.

    `kv` is the store that they share; it is set once that is open, and stays None on a node with another.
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
        """This node's sign of life."""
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
        """All nodes as they were last heard, by the clock of the cluster: the newest word is from now."""
        nodes = self.kv.nodes() if self.kv is not None else {}
        told = {name: (beat.value, beat.at) for name, beat in nodes.items()}
        return hear(told, max((at for _, at in told.values()), default=0.0))

    def alive(self) -> list[str]:
        """The names of the nodes that were heard of late."""
        return [node.name for node in self.heard() if node.alive]

    async def join(self, kv: "KvStore", take_up: Callable[[], Awaitable[None]]) -> None:
        """Return once this node may serve, and has read all with `take_up`. Raises StartupError."""
        while not self.joined:
            await kv.wait_current()
            for _ in range(LOOKS):
                await asyncio.sleep(LISTEN / LOOKS)
                if (reason := self._objection(self.heard())) is not None:
                    raise StartupError(reason)
            try:
                await take_up()
            except StorageUnavailableError as error:
                self._log.warning("the bus is not read yet", reason=error.message)
                await asyncio.sleep(AGAIN)
            else:
                self.joined = True

    def check_clock(self) -> None:
        """Raise StorageUnavailableError while this node's clock is so far off that a spent nonce could be fresh to it."""
        told = self.kv.nodes() if self.kv is not None else {}
        if told != self._told:  # asked at every request, and there are new words once a second
            self._told, self._off = told, clock_off(self.heard(), self._name)
        if abs(self._off) > WINDOW:
            raise StorageUnavailableError(f"this node's clock is {_off(self._off)}: ask another one")

    def clock_right(self) -> bool:
        """Whether this node's clock agrees with those of the other nodes."""
        return self.joined and abs(clock_off(self.heard(), self._name)) <= CLOCK_SECONDS

    def status(self) -> HeartbeatStatus | None:
        """What `/healthz` shows of the other nodes, with what is wrong about them in `reasons`; None without `kv`."""
        if self.kv is None:
            return None
        heard = self.heard()
        reasons = [f"node {node.name} was last heard {node.ago:.0f} s ago" for node in heard if not node.alive]
        if (reason := self._objection(heard)) is not None:
            reasons.append(reason)
        if abs(off := clock_off(heard, self._name)) > CLOCK_SECONDS:
            reasons.append(f"this node's clock is {_off(off)}: set it right")
        if not self.joined and not reasons:
            reasons.append("this node has not joined the others yet")
        if self.draining:
            reasons.append("this node is about to end: use another one")
        return HeartbeatStatus(nodes=shown(heard), reasons=reasons)

    def _objection(self, heard: list[Heard]) -> str | None:
        return namesake(heard, self._name, self._instance) or disagreement(heard, self._name, self._rules)

    def urls(self) -> list[str]:
        """Where clients reach the nodes that stay."""
        return urls(self.heard())


def _off(seconds: float) -> str:
    return f"{abs(seconds):.0f} s {'ahead of' if seconds > 0 else 'behind'} the other nodes'"

"""A cluster of three brokers on loopback that share one policy."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta
from pathlib import Path

from tests.integration.server.broker.stage import Logbook, Stage, TablePolicy
from tests.support.pki import Authority
from tests.support.processes import nats_servers
from unibus.deploy.ports import free_ports
from unibus.server.broker.broker import Broker
from unibus.server.broker.cluster_settings import Cluster
from unibus.server.broker.options import BrokerOptions
from unibus.server.daemon.tls.files import RouteTlsFiles
from unibus.server.daemon.tls.routes import RouteCertificates

NAMES = ("one", "two", "three")
SECRET = "0123456789abcdef" * 4
SETTLED = 30.0
"""Generous enough for an election on a busy machine."""


class ClusterStage:
    """Starts and stops the nodes. `nodes` holds the running ones by name."""

    def __init__(self, home: Path, stack: AsyncExitStack, *, replicas: int = 3) -> None:
        self._stack = stack
        self.home = home
        self.policy = TablePolicy()
        self.routes = free_ports(len(NAMES))
        self.replicas = replicas
        self.authority = Authority(home / "pki", "routes")
        self.certificates = {name: self._certificate(name) for name in NAMES}
        self.stages: dict[str, Stage] = {}

    def _certificate(self, name: str) -> RouteCertificates:
        chain, key = self.authority.route(name)
        files = RouteTlsFiles(chain, key, self.authority.ca)
        return self._stack.enter_context(RouteCertificates(files, None, Logbook().logger, clock=time.time))

    def renew(self, name: str) -> None:
        """Issue a longer-lived route certificate for a node."""
        self.authority.route(name, lasts=timedelta(days=180))

    def cluster(self, name: str, secret: str = SECRET) -> Cluster:
        """Return a node's cluster options."""
        own = NAMES.index(name)
        peers = tuple(("127.0.0.1", port) for number, port in enumerate(self.routes) if number != own)
        return Cluster("trio", "127.0.0.1", self.routes[own], peers, secret, self.replicas, self.certificates[name].bus)

    async def start(self, name: str, secret: str = SECRET) -> Stage:
        """Start a node without waiting for a quorum."""
        data = self.home / name
        data.mkdir(exist_ok=True)
        log = Logbook()
        options = BrokerOptions(data, port=0, node=name, cluster=self.cluster(name, secret))
        plane = Broker(options, self.policy, log.logger)
        await plane.start()
        self._stack.push_async_callback(plane.stop)
        self.stages[name] = Stage(plane, self.policy, log)
        return self.stages[name]

    async def stop(self, name: str) -> None:
        """Stop node `name`; it can be started again."""
        await self.stages.pop(name).plane.stop()

    async def all_ready(self) -> None:
        """Wait until every running node is ready."""
        await until(lambda: all(ready(stage) for stage in self.stages.values()))

    def pid(self, name: str) -> int:
        """Return the process id of a node's server."""
        (pid,) = nats_servers(self.home / name)
        return pid

    @property
    def leader(self) -> str:
        """The meta leader, according to any ready node."""
        for stage in self.stages.values():
            view = stage.plane.status().cluster
            if view is not None and view.leader and stage.plane.status().ready:
                return str(view.leader)
        raise AssertionError("nobody knows a leader")


async def until(holds: Callable[[], bool], within: float = SETTLED) -> None:
    """Poll until `condition` is true."""
    async with asyncio.timeout(within):
        while not holds():  # noqa: ASYNC110 - other processes send no event
            await asyncio.sleep(0.02)


async def until_told(holds: Callable[[], Awaitable[bool]]) -> None:
    """Poll until an asynchronous `condition` is true."""
    async with asyncio.timeout(SETTLED):
        while not await holds():  # noqa: ASYNC110 - other processes send no event
            await asyncio.sleep(0.1)


def ready(stage: Stage) -> bool:
    return bool(stage.plane.status().ready)


@asynccontextmanager
async def trio(home: Path, *, replicas: int = 3) -> AsyncIterator[ClusterStage]:
    """Start all three nodes and wait until they are ready."""
    async with AsyncExitStack() as stack:
        made = ClusterStage(home, stack, replicas=replicas)
        await asyncio.gather(*(made.start(name) for name in NAMES))
        await made.all_ready()
        yield made

"""A cluster of daemon processes with TLS, whose nodes can be stopped, killed, paused and wiped individually.

Nodes listen on free local ports or in network namespaces, as their `LocalNode` specifies.
"""

import asyncio
import contextlib
import os
import shutil
import signal
import ssl
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.support.builders import identity
from tests.support.daemon import Daemon, Process, fork, spawn
from tests.support.processes import kill_nats_server, nats_servers, no_nats_server
from unibus import Client, connect
from unibus.client._http.health import fetch_health
from unibus.client._http.tls import make_context
from unibus.client.identities.bootstrap import create_bus
from unibus.deploy.local import LocalNode, authority, data_dir, environment, prepare
from unibus.deploy.ports import free_nodes
from unibus.errors import UnibusError
from unibus.model.subjects import STREAM

WAIT = 40.0  # seconds for a cluster to recover from any fault
_LOOK = 0.05
Health = Mapping[str, Any]
LEADERS: Mapping[str, Callable[[Health], object]] = {
    "records": lambda told: told["store"].get("leader"),
    "messages": lambda told: (told["cluster"]["streams"].get(STREAM) or {}).get("leader"),
    "cluster": lambda told: told["cluster"]["leader"],
}
"""Extracts each Raft group's leader from a health report. The leaders are often on different nodes."""


class ClusterNode:
    """A cluster node, running or stopped.

    Attributes:
        command_prefix: A command that wraps the daemon, for example to enter a network namespace.
        env: The daemon's environment variables.
        daemons: Every process started for this node so far.
    """

    def __init__(self, base: Path, nodes: Sequence[LocalNode], place: LocalNode) -> None:
        self.name, self.url, self.place = place.name, place.url, place
        self.data_dir = data_dir(base, place)
        self.variables: dict[str, str] = {**environment(base, nodes, place), "UNIBUS_RATE_PER_USER": "0"}
        self.before: tuple[str, ...] = ()
        self.daemon: Daemon | None = None
        self.lives: list[Daemon] = []
        self._tls = make_context(authority(base))

    async def spawn(self, *flags: str) -> Daemon:
        """Start the daemon without waiting for it."""
        if self.before:
            process: Process = await spawn(self.data_dir, *flags, before=self.before, **self.variables)
        else:
            process = await fork(self.data_dir, *flags, **self.variables)
        self.daemon = Daemon(process, self.data_dir)
        self.lives.append(self.daemon)
        return self.daemon

    async def start(self) -> None:
        """Start the daemon and wait until it listens. It may not have joined the cluster yet."""
        await (await self.spawn()).ready()

    @property
    def running(self) -> Daemon:
        """The most recently started daemon."""
        assert self.daemon is not None, f"{self.name} was not started"
        return self.daemon

    async def stop(self) -> int:
        """Send SIGTERM and return the exit status."""
        return await self.running.stop()

    async def kill(self) -> None:
        """Kill the daemon and wait for its nats-server to exit."""
        await self.running.kill()
        await no_nats_server(self.data_dir)

    def send(self, number: signal.Signals, *, child: bool = True) -> None:
        """Send a signal to the daemon and, with `child`, to its nats-server."""
        for pid in [self.running.process.pid, *(nats_servers(self.data_dir) if child else [])]:
            os.kill(pid, number)

    def kill_child(self) -> None:
        """Kill only the node's nats-server."""
        kill_nats_server(self.data_dir)

    def wipe(self) -> None:
        """Delete the data directory."""
        shutil.rmtree(self.data_dir)

    async def end(self) -> None:
        """Kill the node if it is running or paused."""
        if self.daemon is not None and self.daemon.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self.send(signal.SIGCONT)
            await self.kill()

    async def health(self, seconds: float = 5.0) -> Health:
        """Fetch `/healthz`."""
        return (await fetch_health(self.url, seconds, self._tls)).model_dump(mode="json")


class Cluster:
    """A set of nodes. `ca` is the CA certificate that clients trust."""

    def __init__(self, base: Path, places: Sequence[LocalNode]) -> None:
        self.bus_id = ""
        prepare(base, places, now=time.time(), random=os.urandom)
        self.base, self.ca = base, authority(base)
        self.nodes = [ClusterNode(base, places, place) for place in places]
        self.spent = ""

    def __getitem__(self, name: str) -> ClusterNode:
        return next(node for node in self.nodes if node.name == name)

    @property
    def tls(self) -> ssl.SSLContext:
        return make_context(self.ca)

    def urls(self, *first: str) -> str:
        """Return all node URLs, comma-separated, starting with the nodes named in `first`."""
        names = [*first, *(node.name for node in self.nodes if node.name not in first)]
        return ",".join(self[name].url for name in names)

    def others(self, *names: str) -> list[ClusterNode]:
        """Return all nodes except the named ones."""
        return [node for node in self.nodes if node.name not in names]

    async def start(self) -> None:
        """Start all nodes and wait until they are healthy."""
        await asyncio.gather(*(node.start() for node in self.nodes))
        await self.well()

    async def until(
        self, holds: Callable[[Health], bool], nodes: Iterable[ClusterNode] | None = None, within: float = WAIT
    ) -> dict[str, Health]:
        """Poll `nodes` (default: all) until every health report satisfies `predicate`, and return the reports."""
        wanted = list(self.nodes if nodes is None else nodes)
        told: dict[str, Health | str] = {}
        try:
            async with asyncio.timeout(within):
                while True:
                    for node in wanted:
                        try:
                            told[node.name] = await node.health()
                        except UnibusError as error:
                            told[node.name] = error.message
                    found = {name: one for name, one in told.items() if isinstance(one, Mapping) and holds(one)}
                    if len(found) == len(wanted):
                        return found
                    await asyncio.sleep(_LOOK)
        except TimeoutError:
            said = {
                name: (one["reasons"], (one["cluster"] or {}).get("streams")) if isinstance(one, Mapping) else one
                for name, one in told.items()
            }
            raise AssertionError(f"timed out after {within:g} s: {said}") from None

    async def well(self, within: float = WAIT, *names: str) -> dict[str, Health]:
        """Wait until the named nodes (default: all) are healthy."""
        nodes = [self[name] for name in names] if names else None
        return await self.until(lambda told: told["status"] == "ok", nodes, within)

    async def leader(self, of: str = "records") -> ClusterNode:
        """Return the leader of a component in `LEADERS`, according to the first node that knows one."""
        async with asyncio.timeout(WAIT):
            while True:
                for node in self.nodes:
                    with contextlib.suppress(UnibusError):
                        found = LEADERS[of](await node.health())
                        if isinstance(found, str):
                            return self[found]
                await asyncio.sleep(_LOOK)

    def token(self, name: str) -> Path:
        """Return the path of a node's bootstrap token."""
        return self[name].data_dir / "bootstrap-token"

    async def found(self, *others: str, at: str = "n1") -> None:
        """Create the bus on node `at`, with ada as admin and `others` as users."""
        self.bus_id = await create_bus(
            self[at].url, identity("ada"), self.token(at).read_text().strip(), "ada", tls=self.tls
        )
        async with self.enter("ada", at) as ada:
            for name in others:
                await ada.add_user(name, identity(name).card())

    @asynccontextmanager
    async def enter(
        self, name: str, *first: str, only: bool = False, state: Path | None = None
    ) -> AsyncIterator[Client]:
        """Connect as `name`, preferring the nodes in `first`. With `only`, use no other nodes."""
        url = ",".join(self[node].url for node in first) if only else self.urls(*first)
        async with connect(url, identity(name), ca=self.ca, state=state) as bus:
            yield bus


@asynccontextmanager
async def cluster(base: Path, places: Sequence[LocalNode] | None = None) -> AsyncIterator[Cluster]:
    """Prepare a cluster in `base` without starting it, and kill its nodes on exit."""
    made = Cluster(base, places or free_nodes())
    try:
        yield made
    finally:
        for node in made.nodes:  # includes nodes that the test added
            await node.end()

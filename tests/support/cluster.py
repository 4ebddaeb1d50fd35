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

from nats.aio.client import Client as NatsClient

from tests.support.builders import identity, user
from tests.support.daemon import Daemon, Process, fork, spawn
from tests.support.processes import kill_nats_server, nats_server_pids, wait_nats_server_exit
from tests.support.users import add_users, create_test_bus
from unibus import Client, connect
from unibus.client._http.health import fetch_health
from unibus.client._http.tls import create_tls_context
from unibus.deploy.local import LocalNode, client_ca_path, data_dir, environment, prepare
from unibus.deploy.ports import free_nodes
from unibus.errors import UnibusError
from unibus.model.subjects import STREAM

TIMEOUT = 40.0  # seconds for a cluster to recover from any fault
_POLL_INTERVAL = 0.25  # each poll costs both sides a TLS handshake
Health = Mapping[str, Any]
LEADERS: Mapping[str, Callable[[Health], object]] = {
    "records": lambda health: health["store"].get("leader"),
    "messages": lambda health: (health["cluster"]["streams"].get(STREAM) or {}).get("leader"),
    "cluster": lambda health: health["cluster"]["leader"],
}
"""Extracts each Raft group's leader from a health report. The leaders are often on different nodes."""


class ClusterNode:
    """A cluster node, running or stopped.

    Attributes:
        command_prefix: A command that wraps the daemon, for example to enter a network namespace.
        env: The daemon's environment variables.
        daemons: Every process started for this node so far.
    """

    def __init__(self, base: Path, nodes: Sequence[LocalNode], spec: LocalNode) -> None:
        self.name, self.url, self.spec = spec.name, spec.url, spec
        self.data_dir = data_dir(base, spec)
        self.env: dict[str, str] = {**environment(base, nodes, spec), "UNIBUS_HTTP_RATE_PER_USER": "0"}
        self.command_prefix: tuple[str, ...] = ()
        self.daemon: Daemon | None = None
        self.daemons: list[Daemon] = []
        self._tls = create_tls_context(client_ca_path(base))

    async def spawn(self, *flags: str) -> Daemon:
        """Start the daemon without waiting for it."""
        if self.command_prefix:
            process: Process = await spawn(self.data_dir, *flags, command_prefix=self.command_prefix, **self.env)
        else:
            process = await fork(self.data_dir, *flags, **self.env)
        self.daemon = Daemon(process, self.data_dir)
        self.daemons.append(self.daemon)
        return self.daemon

    async def start(self) -> None:
        """Start the daemon and wait until it listens. It may not have joined the cluster yet."""
        await (await self.spawn()).wait_ready()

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
        await wait_nats_server_exit(self.data_dir)

    def send_signal(self, signum: signal.Signals, *, child: bool = True) -> None:
        """Send a signal to the daemon and, with `child`, to its nats-server."""
        for pid in [self.running.process.pid, *(nats_server_pids(self.data_dir) if child else [])]:
            os.kill(pid, signum)

    def kill_broker(self) -> None:
        """Kill only the node's nats-server."""
        kill_nats_server(self.data_dir)

    def wipe(self) -> None:
        """Delete the data directory."""
        shutil.rmtree(self.data_dir)

    async def close(self) -> None:
        """Kill the node if it is running or paused."""
        if self.daemon is not None and self.daemon.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self.send_signal(signal.SIGCONT)
            await self.kill()

    async def health(self, timeout: float = 5.0) -> Health:
        """Fetch `/healthz`."""
        return (await fetch_health(self.url, timeout, self._tls)).model_dump(mode="json")


class Cluster:
    """A set of nodes. `ca` is the CA certificate that clients trust, and `retired` has the replaced nodes."""

    def __init__(self, base: Path, specs: Sequence[LocalNode]) -> None:
        self.bus_id = ""
        prepare(base, specs, now=time.time(), random=os.urandom)
        self.base, self.ca = base, client_ca_path(base)
        self.nodes = [ClusterNode(base, specs, spec) for spec in specs]
        self.retired: list[ClusterNode] = []
        self.used_token = ""

    def __getitem__(self, name: str) -> ClusterNode:
        return next(node for node in self.nodes if node.name == name)

    @property
    def tls(self) -> ssl.SSLContext:
        return create_tls_context(self.ca)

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
        await self.wait_healthy()

    async def wait_for(
        self, predicate: Callable[[Health], bool], nodes: Iterable[ClusterNode] | None = None, timeout: float = TIMEOUT
    ) -> dict[str, Health]:
        """Poll `nodes` (default: all) until every health report satisfies `predicate`, and return the reports."""
        targets = list(self.nodes if nodes is None else nodes)
        reports: dict[str, Health | str] = {}
        try:
            async with asyncio.timeout(timeout):
                while True:
                    for node in targets:
                        try:
                            reports[node.name] = await node.health()
                        except UnibusError as error:
                            reports[node.name] = error.message
                    matching = {
                        name: report
                        for name, report in reports.items()
                        if isinstance(report, Mapping) and predicate(report)
                    }
                    if len(matching) == len(targets):
                        return matching
                    await asyncio.sleep(_POLL_INTERVAL)
        except TimeoutError:
            summary = {
                name: (report["reasons"], (report["cluster"] or {}).get("streams"))
                if isinstance(report, Mapping)
                else report
                for name, report in reports.items()
            }
            raise AssertionError(f"timed out after {timeout:g} s: {summary}") from None

    async def wait_healthy(self, timeout: float = TIMEOUT, *names: str) -> dict[str, Health]:
        """Wait until the named nodes (default: all) are healthy."""
        nodes = [self[name] for name in names] if names else None
        return await self.wait_for(lambda health: health["status"] == "ok", nodes, timeout)

    async def leader(self, component: str = "records") -> ClusterNode:
        """Return the leader of a component in `LEADERS`, according to the first node that knows one."""
        async with asyncio.timeout(TIMEOUT):
            while True:
                for node in self.nodes:
                    with contextlib.suppress(UnibusError):
                        name = LEADERS[component](await node.health())
                        if isinstance(name, str):
                            return self[name]
                await asyncio.sleep(_POLL_INTERVAL)

    def token_path(self, name: str) -> Path:
        """Return the path of a node's bootstrap token."""
        return self[name].data_dir / "bootstrap-token"

    async def bootstrap(self, *others: str, at: str = "n1") -> None:
        """Create the bus on node `at`, with ada as admin and `others` as users."""
        self.bus_id = await create_test_bus(self[at].url, self.token_path(at).read_text().strip(), self.tls)
        async with self.connect_as("ada", at) as ada:
            await add_users(ada, *others)

    @asynccontextmanager
    async def connect_as(
        self, name: str, *first: str, only: bool = False, state: Path | None = None
    ) -> AsyncIterator[Client]:
        """Connect as `name`, preferring the nodes in `first`. With `only`, use no other nodes."""
        url = ",".join(self[node].url for node in first) if only else self.urls(*first)
        async with connect(url, identity(name), ca=self.ca, state=state) as client:
            yield client

    @asynccontextmanager
    async def stock_client(self, node: str, name: str) -> AsyncIterator[NatsClient]:
        """Connect a plain NATS client to one node, without failover."""
        client, login = NatsClient(), identity(name).nats_login(self.bus_id, user(name))
        try:
            await client.connect(
                f"tls://{self[node].spec.host}:{self[node].spec.nats_port}",
                tls=self.tls,
                tls_handshake_first=True,
                nkeys_seed_str=login.seed,
                token=login.token(),
                allow_reconnect=False,
                max_reconnect_attempts=1,
            )
            yield client
        finally:
            await client.close()


@asynccontextmanager
async def open_cluster(base: Path, specs: Sequence[LocalNode] | None = None) -> AsyncIterator[Cluster]:
    """Prepare a cluster in `base` without starting it, and kill its nodes on exit."""
    instance = Cluster(base, specs or free_nodes())
    try:
        yield instance
    finally:
        for node in (*instance.nodes, *instance.retired):  # includes nodes that the test added
            await node.close()

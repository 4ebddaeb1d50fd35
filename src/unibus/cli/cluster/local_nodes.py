"""Runs the nodes of a local cluster as child processes.

The kernel kills each node and its nats-server when this process exits. Nodes are never restarted automatically, so that
users can observe the effect of losing one.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from unibus._errors import StartupError
from unibus.client._http.health import fetch_health
from unibus.client._http.tls import create_tls_context
from unibus.deploy.local import LocalNode, client_ca_path, data_dir, environment, prepare
from unibus.errors import UnibusError
from unibus.model.api.health import Health
from unibus.server.daemon.child import ChildDaemon, stop_daemons

STARTUP_TIMEOUT = 60.0
_HEALTH_TIMEOUT = 3.0
_POLL_INTERVAL = 0.1


class LocalNodes:
    """The processes of a local cluster."""

    def __init__(self, base: Path, nodes: Sequence[LocalNode]) -> None:
        self.base = base
        self.nodes = tuple(nodes)
        self._daemons: dict[str, ChildDaemon] = {}
        self.tls = create_tls_context(client_ca_path(base))

    @property
    def url(self) -> str:
        """The comma-separated URLs of all nodes."""
        return ",".join(node.url for node in self.nodes)

    @property
    def exit_statuses(self) -> dict[str, int]:
        """The exit status of each node that has exited, by name."""
        statuses = {name: daemon.process.poll() for name, daemon in self._daemons.items()}
        return {name: status for name, status in statuses.items() if status is not None}

    def log_path(self, node: LocalNode) -> Path:
        """Return the path of a node's log file."""
        return self.base / f"{node.name}.log"

    def start(self, node: LocalNode) -> None:
        """Start a node without waiting for it to become healthy."""
        env = environment(self.base, self.nodes, node)
        self._daemons[node.name] = ChildDaemon(self.log_path(node), env=env, name=node.name)

    async def health(self, node: LocalNode) -> Health | None:
        """Fetch a node's health, or return None if it is unreachable."""
        with contextlib.suppress(UnibusError):
            return await fetch_health(node.url, _HEALTH_TIMEOUT, self.tls)
        return None

    async def wait_healthy(self) -> None:
        """Wait until all nodes are healthy.

        Raises:
            StartupError: A node exited or did not become healthy in time.
        """
        pending = list(self.nodes)
        deadline = time.monotonic() + STARTUP_TIMEOUT
        while pending:
            for daemon in self._daemons.values():
                daemon.check_running()
            if time.monotonic() > deadline:
                raise StartupError(
                    f"{pending[0].name} is not healthy after {STARTUP_TIMEOUT:.0f} s: see {self.log_path(pending[0])}"
                )
            health = await self.health(pending[0])
            if health is not None and health.status == "ok":
                del pending[0]
            else:
                await asyncio.sleep(_POLL_INTERVAL)

    async def kill(self, node: LocalNode) -> None:
        """Kill a node with SIGKILL, which also kills its nats-server."""
        process = self._daemons[node.name].process
        process.kill()
        await asyncio.to_thread(process.wait)

    async def stop(self) -> None:
        """Stop all nodes with SIGTERM, then SIGKILL, and wait for them to exit."""
        await asyncio.to_thread(stop_daemons, self._daemons.values())


@asynccontextmanager
async def local_nodes(base: Path, nodes: Sequence[LocalNode]) -> AsyncIterator[LocalNodes]:
    """Prepare a cluster in `base` without starting it, and stop all its nodes on exit.

    Raises:
        KeyStoreError: A secret has unsafe permissions.
    """
    prepare(base, nodes, now=time.time(), random=os.urandom)
    cluster = LocalNodes(base, nodes)
    try:
        yield cluster
    finally:
        await cluster.stop()


def find_bootstrap_token(cluster: LocalNodes) -> Path | None:
    """Return the path of the first node's bootstrap token, or None if the bus is already initialized."""
    path = data_dir(cluster.base, cluster.nodes[0]) / "bootstrap-token"
    return path if path.exists() else None

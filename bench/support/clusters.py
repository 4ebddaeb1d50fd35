"""Local three-node clusters of unibus and of plain nats-server."""

import os
import secrets
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from bench.support.processes import Server, run_nats, wait_healthy
from unibus import Client, connect
from unibus.cli.cluster.local_nodes import LocalNodes, local_nodes
from unibus.client.setup.bootstrap import create_bus
from unibus.crypto.identity import IdentityKeys
from unibus.deploy.local import client_ca_path, data_dir
from unibus.deploy.ports import free_nodes, free_ports
from unibus.server.data_dir import TOKEN_FILE

NODES = 3
CLIENT_TIMEOUT = 30.0


@asynccontextmanager
async def unibus_cluster(base: Path) -> AsyncIterator[LocalNodes]:
    nodes = free_nodes(NODES)
    async with local_nodes(base, nodes) as cluster:
        for node in nodes:
            cluster.start(node)
        await cluster.wait_healthy()
        yield cluster


@asynccontextmanager
async def connect_owner(base: Path, nodes: LocalNodes) -> AsyncIterator[Client]:
    owner = IdentityKeys.from_secret(secrets.token_bytes(32))
    token = (data_dir(base, nodes.nodes[0]) / TOKEN_FILE).read_text().strip()
    await create_bus(nodes.nodes[0].url, owner, token, "owner", tls=nodes.tls)
    async with connect(nodes.url, owner, ca=client_ca_path(base), timeout=CLIENT_TIMEOUT) as bus:
        yield bus


class PlainCluster:
    def __init__(self, base: Path) -> None:
        self._base = base
        self._routes = {f"n{number}": port for number, port in enumerate(free_ports(NODES), 1)}
        self._stacks = {name: AsyncExitStack() for name in self._routes}
        self.servers: dict[str, Server] = {}

    async def start(self) -> None:
        for name in self._routes.keys() - self.servers.keys():
            self.servers[name] = await self._stacks[name].enter_async_context(self._server(name))
        for server in self.servers.values():
            await wait_healthy(f"http://127.0.0.1:{server.monitor}/healthz")

    async def kill(self, name: str) -> None:
        os.kill(self.servers.pop(name).pid, signal.SIGKILL)
        await self._stacks[name].aclose()

    async def stop(self) -> None:
        for stack in self._stacks.values():
            await stack.aclose()

    @asynccontextmanager
    async def _server(self, name: str) -> AsyncIterator[Server]:
        directory = self._base / name
        settings = {
            "server_name": name,
            "jetstream": {"store_dir": str(directory), "sync_interval": "always"},
            "cluster": {
                "name": "plain",
                "host": "127.0.0.1",
                "port": self._routes[name],
                "routes": [f"nats://127.0.0.1:{port}" for port in self._routes.values()],
            },
        }
        async with run_nats(directory, settings) as server:
            yield server


@asynccontextmanager
async def plain_cluster(base: Path) -> AsyncIterator[PlainCluster]:
    cluster = PlainCluster(base)
    try:
        await cluster.start()
        yield cluster
    finally:
        await cluster.stop()

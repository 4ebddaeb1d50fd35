"""A daemon for the web interface to connect to, and calls to the interface without a browser."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import ClientSession

from tests.support.builders import identity
from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon, fork
from tests.support.processes import wait_nats_server_exit
from unibus import Profile
from unibus.apps.ui.account import Account
from unibus.client._config.identity_file import save_identity


class RestartableNode:
    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._flags = (f"--http-bind=127.0.0.1:{daemon.http_port}", f"--nats-bind=127.0.0.1:{daemon.nats_port}")
        self.ports = daemon.http_port, daemon.nats_port
        self.bus = BusEndpoint(daemon.url, daemon.data_dir)

    async def kill(self) -> None:
        if self._daemon.process.returncode is None:
            await self._daemon.kill()
            await wait_nats_server_exit(self.bus.data_dir)

    async def start(self) -> None:
        self._daemon = Daemon(await fork(self.bus.data_dir, *self._flags), self.bus.data_dir)
        await self._daemon.wait_ready()


@asynccontextmanager
async def run_node(data_dir: Path) -> AsyncIterator[RestartableNode]:
    daemon = Daemon(await fork(data_dir), data_dir)
    await daemon.wait_ready()
    node = RestartableNode(daemon)
    try:
        yield node
    finally:
        await node.kill()


def account_of(name: str, url: str, directory: Path, ca: Path | None = None) -> Account:
    path = directory / f"{name}.nk"
    save_identity(identity(name), path)
    return Account(Profile(name, url, path, ca=ca))


def session_for(link: str) -> ClientSession:
    origin, _, token = link.partition("#token=")
    return ClientSession(origin, headers={"Authorization": f"Bearer {token}"})


async def wait_phase(http: ClientSession, phase: str) -> Any:
    async with http.get("/api/events") as response:
        async for line in response.content:
            if line.startswith(b"data: ") and (state := json.loads(line[6:]))["phase"] == phase:
                return state
    raise AssertionError("the stream ended")


async def call(http: ClientSession, path: str, **body: object) -> Any:
    async with http.request("POST" if body else "GET", f"/api/{path}", json=body or None) as response:
        assert response.ok, await response.text()
        return await response.json()

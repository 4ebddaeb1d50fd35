"""`/readyz` of a real node."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import aiohttp
import pytest

from tests.support.nats_server import write_fake_server, write_server_wrapper
from tests.support.node_options import node_options
from tests.support.pki import LocalCA
from tests.support.processes import TIMEOUT, kill_nats_server, wait_nats_server_exit
from unibus.server.daemon.node import Node, open_node
from unibus.server.daemon.tls.files import TlsFiles
from unibus.server.services.state.migration_log import MIGRATION_LOG


@pytest.fixture
def server(tmp_path: Path) -> Path:
    return write_server_wrapper(tmp_path / "nats-server")


@pytest.fixture
async def node(tmp_path: Path, server: Path) -> AsyncIterator[Node]:
    async with open_node(replace(node_options(tmp_path / "data"), nats_server=server)) as node:
        yield node
    await wait_nats_server_exit(tmp_path / "data")


async def get_readyz(node: Node) -> tuple[int, str]:
    url = f"http://127.0.0.1:{node.http_port}/readyz"
    async with aiohttp.ClientSession() as session, session.get(url) as response:
        return response.status, (await response.text()).strip()


async def wait_for_readyz(node: Node, status: int) -> str:
    async with asyncio.timeout(TIMEOUT):
        while True:
            actual, text = await get_readyz(node)
            if actual == status:
                return text
            await asyncio.sleep(0.02)


async def test_not_ready_while_broker_is_down(node: Node, server: Path, tmp_path: Path) -> None:
    assert await get_readyz(node) == (200, "ready")
    write_fake_server(server, "exit 1")
    kill_nats_server(tmp_path / "data")
    assert (await wait_for_readyz(node, 503)).startswith("the broker is down: ")
    write_server_wrapper(server)
    assert await wait_for_readyz(node, 200) == "ready"


async def test_ready_with_expiring_certificate(tmp_path: Path) -> None:
    ca = LocalCA(tmp_path / "pki")
    chain, key = ca.server(expires_in=timedelta(days=6))
    async with open_node(replace(node_options(tmp_path / "data"), tls=TlsFiles(chain, key, None))) as node:
        assert (await node.health.report()).status == "degraded"
        assert node.health.readiness_errors() == []
    await wait_nats_server_exit(tmp_path / "data")


async def test_not_ready_during_migration(node: Node) -> None:
    node.state.cache.on_record(MIGRATION_LOG, 1)
    status, text = await get_readyz(node)
    assert (status, "migration" in text) == (503, True)

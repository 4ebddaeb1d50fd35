"""`/readyz` of a real node."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import aiohttp
import pytest

from tests.support.nats_server import real_server, seeming_server
from tests.support.node_options import options
from tests.support.pki import Authority
from tests.support.processes import WAIT, kill_nats_server, no_nats_server
from unibus.server.daemon.node import Node, open_node
from unibus.server.daemon.tls.files import TlsFiles
from unibus.server.services.migration_log import LOG


@pytest.fixture
def server(tmp_path: Path) -> Path:
    return real_server(tmp_path / "nats-server")


@pytest.fixture
async def node(tmp_path: Path, server: Path) -> AsyncIterator[Node]:
    async with open_node(replace(options(tmp_path / "data"), nats_server=server)) as node:
        yield node
    await no_nats_server(tmp_path / "data")


async def ready(node: Node) -> tuple[int, str]:
    url = f"http://127.0.0.1:{node.http_port}/readyz"
    async with aiohttp.ClientSession() as session, session.get(url) as response:
        return response.status, (await response.text()).strip()


async def ready_where(node: Node, status: int) -> str:
    async with asyncio.timeout(WAIT):
        while True:
            found, said = await ready(node)
            if found == status:
                return said
            await asyncio.sleep(0.02)


async def test_while_the_bus_is_down_the_node_is_not_ready(node: Node, server: Path, tmp_path: Path) -> None:
    assert await ready(node) == (200, "ready")
    seeming_server(server, "exit 1")
    kill_nats_server(tmp_path / "data")
    assert (await ready_where(node, 503)).startswith("the broker is down: ")
    real_server(server)
    assert await ready_where(node, 200) == "ready"


async def test_a_node_with_a_certificate_that_ends_soon_is_ready(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "pki")
    chain, key = authority.server(lasts=timedelta(days=6))
    async with open_node(replace(options(tmp_path / "data"), tls=TlsFiles(chain, key, None))) as node:
        assert (await node.health.report()).status == "degraded"
        assert node.health.readiness_errors() == []
    await no_nats_server(tmp_path / "data")


async def test_while_a_bus_is_moved_in_the_node_is_not_ready(node: Node) -> None:
    node.state.books.heard(LOG, 1)
    status, said = await ready(node)
    assert (status, "migration" in said) == (503, True)

"""The other nodes of a cluster, which a client remembers across runs."""

from pathlib import Path

from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, respond_with, serve_control_plane
from tests.integration.client.tls import server_context
from tests.support.builders import identity
from tests.support.pki import LocalCA
from tests.support.world import World
from unibus import connect
from unibus.client._state.trust_store import TrustStore

DEAD = "http://127.0.0.1:9"


async def run_client(url: str, state: Path, ca: Path | None = None) -> list[str]:
    """Use the bus as a new process would, and return the peers that are saved afterwards."""
    async with connect(url, identity("bob"), state=state, ca=ca) as client:
        assert len(await client.users()) == 3
    return TrustStore(state).peers.get(url, [])


def take_down(server: FakeControlPlane) -> None:
    server.handlers["/v1/bus"] = respond_with(503)


async def test_peers_are_updated_after_the_configured_node_is_replaced(
    servers: list[FakeControlPlane], state: Path
) -> None:
    old, survivor, new = servers
    old.public_url = old.url
    old.nodes = [old.url, survivor.url, DEAD]
    assert await run_client(old.url, state) == [survivor.url, DEAD]
    take_down(old)
    survivor.nodes = [survivor.url, new.url]
    assert await run_client(old.url, state) == [survivor.url, new.url]
    take_down(survivor)
    new.nodes = [new.url]
    assert await run_client(old.url, state) == [new.url]


async def test_working_proxy_gets_every_request(servers: list[FakeControlPlane], state: Path) -> None:
    proxy, node, _ = servers
    proxy.public_url = node.url
    proxy.nodes = [DEAD, node.url]
    for _run in range(2):
        assert await run_client(proxy.url, state) == [DEAD, node.url]
    assert node.requests == []


async def test_client_returns_to_its_proxy_if_no_peer_is_in_reach(server: FakeControlPlane, state: Path) -> None:
    async def fail_once(_request: web.Request) -> web.Response:
        server.handlers.clear()
        return web.Response(status=502)

    server.nodes = [DEAD]
    await run_client(server.url, state)
    server.handlers["/v1/bus"] = fail_once
    assert await run_client(server.url, state) == [DEAD]


async def test_peers_with_weaker_tls_get_no_request(world: World, state: Path, tmp_path: Path) -> None:
    trusted = LocalCA(tmp_path / "trusted")
    context = server_context(trusted)
    async with (
        serve_control_plane(world, context) as proxy,
        serve_control_plane(world) as cleartext,
        serve_control_plane(world, server_context(LocalCA(tmp_path / "other"))) as untrusted,
        serve_control_plane(world, context) as node,
    ):
        proxy.nodes = [cleartext.url, untrusted.url, node.url]
        node.nodes = proxy.nodes
        assert await run_client(proxy.url, state, trusted.ca) == [untrusted.url, node.url]
        take_down(proxy)
        assert await run_client(proxy.url, state, trusted.ca) == [untrusted.url, node.url]
        assert cleartext.requests == untrusted.requests == []


async def test_peer_on_another_bus_is_neither_used_nor_believed(servers: list[FakeControlPlane], state: Path) -> None:
    first, foreign, node = servers
    first.nodes = [foreign.url, node.url]
    assert await run_client(first.url, state) == [foreign.url, node.url]
    take_down(first)
    foreign.world = World(seed="elsewhere")
    foreign.nodes = [DEAD]
    node.nodes = [node.url]
    assert await run_client(first.url, state) == [node.url]
    assert foreign.requests == ["GET /v1/bus"]


async def test_node_that_is_configured_by_its_host_name_has_peers(servers: list[FakeControlPlane], state: Path) -> None:
    first, second, _ = servers
    first.public_url = first.url
    first.nodes = [first.url, second.url]
    second.nodes = [second.url]
    url = first.url.replace("127.0.0.1", "localhost")
    assert second.url in await run_client(url, state)
    take_down(first)
    assert await run_client(url, state) == [second.url]

"""Route authentication, and the confidentiality of the route password."""

import asyncio
import json
import os
import ssl
import stat
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.server.broker.cluster_stage import SECRET, ClusterStage, until
from tests.integration.server.broker.stage import WAIT
from tests.support.directories import contents
from tests.support.pki import Authority
from unibus.server.broker.cluster_settings import ROUTE_USER, Cluster

CLOSED = "closed"
SPECIAL_CHARACTERS = 'a"b:c@d/e?f#g%h&i\\j $k{l}'


@pytest.fixture
async def lone(tmp_path: Path) -> AsyncIterator[ClusterStage]:
    """A three-node cluster of which only one node runs."""
    async with AsyncExitStack() as stack:
        cluster = ClusterStage(tmp_path, stack)
        await cluster.start("one")
        yield cluster


async def knock(port: int, context: ssl.SSLContext | None, secret: str) -> str:
    """Log in to a route port and return the server's verdict."""
    async with AsyncExitStack() as stack:
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
            stack.callback(writer.transport.abort)
            login = {"user": ROUTE_USER, "pass": secret, "name": "N" * 56, "cluster": "trio", "verbose": False}
            writer.write(b"CONNECT " + json.dumps(login).encode() + b"\r\nPING\r\n")
            async with asyncio.timeout(WAIT):
                while (line := await reader.readline()).startswith((b"INFO", b"PING")):
                    pass
        except (ConnectionError, ssl.SSLError):
            return CLOSED
        return line.decode().strip() or CLOSED


def showing(authority: Authority, certificate: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
    """Build a peer's TLS context. Without `key`, the certificate file contains it."""
    context = ssl.create_default_context(cafile=authority.ca)
    if certificate is not None:
        context.load_cert_chain(certificate, key)
    return context


async def test_only_a_route_certificate_with_the_secret_opens_a_route(lone: ClusterStage) -> None:
    port, routes = lone.routes[0], lone.authority
    clients = Authority(lone.home / "clients", "clients")
    good = showing(routes, *routes.route("peer"))
    assert await knock(port, good, SECRET) == "PONG"
    assert "Authorization" in await knock(port, good, SECRET[:-1] + "0")
    assert "Authorization" in await knock(port, good, "")
    assert await knock(port, showing(routes), SECRET) == CLOSED
    assert await knock(port, showing(routes, clients.client()), SECRET) == CLOSED
    assert await knock(port, showing(routes, *clients.route("other")), SECRET) == CLOSED
    assert await knock(port, None, SECRET) == CLOSED
    view = lone.stages["one"].plane.status().cluster
    assert view is not None
    assert view.peers == []


async def test_the_secret_is_in_one_private_file_and_nowhere_else(lone: ClusterStage) -> None:
    stage = lone.stages["one"]
    await until(lambda: stage.plane.status().reason == "waiting for the cluster: 1 of 3 nodes")
    await knock(lone.routes[0], showing(lone.authority, *lone.authority.route("peer")), "wrong")
    process = Path("/proc") / str(lone.pid("one"))
    assert SECRET.encode() not in (process / "cmdline").read_bytes()
    assert SECRET.encode() not in (process / "environ").read_bytes()
    assert SECRET not in repr(stage.plane.status())
    assert SECRET not in str(stage.log.entries)
    assert SECRET not in repr(lone.cluster("one"))
    (found,) = [path for path, content in contents(lone.home / "one").items() if SECRET.encode() in content]
    assert stat.S_IMODE(found.stat().st_mode) == 0o600
    assert stat.S_IMODE(found.parent.stat().st_mode) == 0o700


async def test_a_node_without_its_peers_waits_and_hinders_nobody(lone: ClusterStage) -> None:
    stage = lone.stages["one"]
    pid = lone.pid("one")
    await until(lambda: stage.plane.status().reason == "waiting for the cluster: 1 of 3 nodes")
    client = await stage.plane.core_dial()
    assert client.is_connected
    await client.close()
    await stage.plane.retain("a" * 26, 3600, None)
    assert not stage.plane.status().ready
    os.kill(pid, 0)
    assert stage.plane.status().restarts == 0


async def test_password_with_special_characters(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        cluster = ClusterStage(tmp_path, stack)
        await cluster.start("one", SPECIAL_CHARACTERS)
        peer = showing(cluster.authority, *cluster.authority.route("peer"))
        assert await knock(cluster.routes[0], peer, SPECIAL_CHARACTERS) == "PONG"
        assert "Authorization" in await knock(cluster.routes[0], peer, SPECIAL_CHARACTERS[:-1])


def test_password_is_percent_encoded_in_route_urls() -> None:
    block = Cluster("trio", "::1", 6250, (("::1", 6251), ("host", 6252)), SPECIAL_CHARACTERS).settings()
    assert block["no_advertise"] is True
    assert block["routes"] == [
        f"nats-route://unibus:a%22b%3Ac%40d%2Fe%3Ff%23g%25h%26i%5Cj%20%24k%7Bl%7D@{address}"
        for address in ("[::1]:6251", "host:6252")
    ]


async def test_nodes_with_different_secrets_say_so(lone: ClusterStage) -> None:
    one, two = lone.stages["one"].plane, (await lone.start("two", SECRET[::-1])).plane
    await until(lambda: all("--cluster-pass-file" in str(plane.status().reasons) for plane in (one, two)))
